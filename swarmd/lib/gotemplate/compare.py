"""The comparisons eq, ne, lt, le, gt and ge.  They refuse values of different kinds."""

from collections.abc import Mapping

from swarmd.lib.gotemplate.errors import CallError
from swarmd.lib.gotemplate.values import NilPointer, is_list


def equal(value: object, *others: object) -> bool:
    """`eq`: whether `value` equals any of the others."""
    if not others:
        raise CallError("missing argument for comparison")
    return any(_is_equal(value, other) for other in others)


def unequal(left: object, right: object) -> bool:
    """`ne`: whether the values differ."""
    return not _is_equal(left, right)


def less(left: object, right: object) -> bool:
    """`lt`: compares numbers by value and strings by their bytes."""
    left_kind = _kind(left)
    right_kind = _kind(right)
    if not (left_kind and right_kind):
        raise CallError("invalid type for comparison")
    if left_kind != right_kind:
        raise CallError("incompatible types for comparison")
    if isinstance(left, str) and isinstance(right, str):
        return left < right
    if left_kind in ("int", "float") and isinstance(left, int | float):
        assert isinstance(right, int | float), right_kind
        return left < right
    raise CallError("invalid type for comparison")


def less_or_equal(left: object, right: object) -> bool:
    """`le`: whether `left` is less than or equal to `right`."""
    return less(left, right) or _is_equal(left, right)


def greater(left: object, right: object) -> bool:
    """`gt`: whether `left` is neither less than nor equal to `right`."""
    return not less_or_equal(left, right)


def greater_or_equal(left: object, right: object) -> bool:
    """`ge`: whether `left` is not less than `right`."""
    return not less(left, right)


def _is_equal(left: object, right: object) -> bool:
    if left is None or right is None:
        return all(value is None or isinstance(value, NilPointer) for value in (left, right))
    if _kind(left) != _kind(right):
        raise CallError("incompatible types for comparison")
    if isinstance(left, Mapping) or is_list(left):
        raise CallError("non-comparable type")
    return left == right


def _kind(value: object) -> str:
    """Return the name of a basic type, or "" for any other value."""
    return type(value).__name__ if isinstance(value, bool | int | float | str) else ""
