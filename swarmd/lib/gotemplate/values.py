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
        call: gets the arguments, and raises CallError if there is no result for them.
        takes: the parameters' types: "string", "int" or "any".
        rest: the type of any number of further parameters, or None if there are none.
    """

    call: Callable[..., object]
    takes: tuple[str, ...] = ()
    rest: str | None = None


def is_list(value: object) -> TypeGuard[Sequence[object]]:
    """Whether the value stands for one of Go's slices."""
    return isinstance(value, list | tuple)


def is_true(value: object) -> bool:
    """Whether Go takes the value for true: not zero, empty or nil.  A struct is always true."""
    return isinstance(value, Struct) or (bool(value) and not isinstance(value, NilPointer))


#: The order matters, because Python's booleans are integers too.
_PLAIN = ((str, "string"), (bool, "bool"), (int, "int"), (float, "float64"), (type(None), "<nil>"))


def type_name(value: object) -> str:
    """Return the name of a value's type in Go."""
    match value:
        case Struct() | NilPointer():
            return value.type_name
        case Mapping():
            return "map[string]" + _find_common_type(tuple(value.values()))
        case list() | tuple():
            return "[]" + _find_common_type(value)
        case _:
            return next(name for kind, name in _PLAIN if isinstance(value, kind))


def _find_common_type(values: Sequence[object]) -> str:
    """Return the type that all the values share, or `interface {}`."""
    names = {type_name(value) for value in values if not isinstance(value, Mapping | list | tuple)}
    is_plain = len(names) == 1 and all(not isinstance(value, Mapping | list) for value in values)
    return names.pop() if is_plain else "interface {}"


def weight(value: object) -> int:
    """Return the approximate number of characters in a value."""
    match value:
        case str():
            return len(value)
        case Mapping():
            return sum(len(str(key)) + weight(item) + 1 for key, item in value.items())
        case list() | tuple():
            return sum(weight(item) + 1 for item in value)
        case _:
            return 1
