"""Maps Python values to Go's types and truth values."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeGuard


class Struct(dict[str, object]):
    """A struct's members, in Go's order.  A `Function` among them is a method."""

    def __init__(self, type_name: str, members: Mapping[str, object]) -> None:
        super().__init__(members)
        #: as Go names it in errors: `swarm.Node`
        self.type_name = type_name


@dataclass(frozen=True, slots=True)
class NilPointer:
    """A pointer to nothing; None is Go's untyped nil."""

    type_name: str


@dataclass(frozen=True, slots=True)
class Function:
    """What a template can call.

    Attributes:
        call: gets the arguments; raises CallError if they have no result.
        takes: the parameters' types: "string", "int" or "any".
        rest: the type of any number of further ones, None if there are none.
    """

    call: Callable[..., object]
    takes: tuple[str, ...] = ()
    rest: str | None = None


def is_list(value: object) -> TypeGuard[Sequence[object]]:
    """Whether it is one of Go's slices."""
    return isinstance(value, list | tuple)


def is_true(value: object) -> bool:
    """Go's truth: not zero, not empty, not nil.  A struct is never empty."""
    return isinstance(value, Struct) or (bool(value) and not isinstance(value, NilPointer))


#: In this order: Python's truths are integers, too.
_PLAIN = ((str, "string"), (bool, "bool"), (int, "int"), (float, "float64"), (type(None), "<nil>"))


def type_name(value: object) -> str:
    """The name of a value's type in Go."""
    match value:
        case Struct() | NilPointer():
            return value.type_name
        case Mapping():
            return "map[string]" + _common(tuple(value.values()))
        case list() | tuple():
            return "[]" + _common(value)
        case _:
            return next(name for kind, name in _PLAIN if isinstance(value, kind))


def _common(values: Sequence[object]) -> str:
    """The type of all of them."""
    names = {type_name(value) for value in values if not isinstance(value, Mapping | list | tuple)}
    is_plain = len(names) == 1 and all(not isinstance(value, Mapping | list) for value in values)
    return names.pop() if is_plain else "interface {}"


def weight(value: object) -> int:
    """The approximate number of characters in a value."""
    match value:
        case str():
            return len(value)
        case Mapping():
            return sum(len(str(key)) + weight(item) + 1 for key, item in value.items())
        case list() | tuple():
            return sum(weight(item) + 1 for item in value)
        case _:
            return 1
