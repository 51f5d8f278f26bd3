"""The built-in template functions.  Like Go's, they measure and index strings in bytes."""

from collections.abc import Mapping
from urllib.parse import quote_plus

from swarmd.lib.gotemplate import compare
from swarmd.lib.gotemplate.errors import CallError
from swarmd.lib.gotemplate.literals import from_utf8, utf8
from swarmd.lib.gotemplate.values import (
    Function,
    NilPointer,
    Struct,
    is_list,
    is_true,
    type_name,
)
from swarmd.lib.gotemplate.verbs import sprint, sprintf

_HTML = str.maketrans(
    {"\0": "\ufffd", '"': "&#34;", "'": "&#39;", "&": "&amp;", "<": "&lt;", ">": "&gt;"}
)


def length(value: object) -> int:
    """`len`: bytes of a string, items of a list or map."""
    if isinstance(value, str):
        return len(utf8(value))
    if isinstance(value, Mapping) and not isinstance(value, Struct):
        return len(value)
    if is_list(value):
        return len(value)
    if value is None or isinstance(value, NilPointer):
        raise CallError("len of nil pointer")
    raise CallError(f"len of type {type_name(value)}")


def index(value: object, *keys: object) -> object:
    """`index x 1 "a"` is x[1]["a"]. A map gives an empty value for a missing key."""
    if value is None:
        raise CallError("index of untyped nil")
    for key in keys:
        value = _item(value, key)
    return value


def _item(value: object, key: object) -> object:
    if value is None or isinstance(value, NilPointer):
        raise CallError("index of nil pointer")
    if isinstance(value, Mapping) and isinstance(key, str) and key in value:
        return value[key]
    if isinstance(value, Mapping) and not isinstance(value, Struct):
        if not isinstance(key, str):
            raise CallError(f"value has type {type_name(key)}; should be string")
        return "" if all(isinstance(item, str) for item in value.values()) else None
    if isinstance(value, str):
        data = utf8(value)
        return data[_position(key, len(data) - 1)]
    if is_list(value):
        return value[_position(key, len(value) - 1)]
    raise CallError(f"can't index item of type {type_name(value)}")


def _position(key: object, last: int) -> int:
    if key is None:
        raise CallError("cannot index slice/array with nil")
    if not isinstance(key, int) or isinstance(key, bool):
        raise CallError(f"cannot index slice/array with type {type_name(key)}")
    if not 0 <= key <= last:
        raise CallError("index out of range: ", str(key))
    return key


def part(value: object, *bounds: object) -> object:
    """`slice x 1 2` is x[1:2], of a string or a list."""
    if value is None:
        raise CallError("slice of untyped nil")
    if not isinstance(value, str) and not is_list(value):
        raise CallError(f"can't slice item of type {type_name(value)}")
    if len(bounds) > 3:
        raise CallError(f"too many slice indexes: {len(bounds)}")
    if isinstance(value, str) and len(bounds) == 3:
        raise CallError("cannot 3-index slice a string")
    items = utf8(value) if isinstance(value, str) else value
    positions = [_position(bound, len(items)) for bound in bounds]
    start = positions[0] if positions else 0
    end = positions[1] if len(positions) > 1 else len(items)
    for low, high in zip((start, end), (end, *positions[2:]), strict=False):
        if low > high:
            raise CallError("invalid slice index: ", f"{low} > {high}")
    cut = items[start:end]
    return from_utf8(cut) if isinstance(cut, bytes) else cut


def _println(*values: object) -> str:
    return " ".join(sprint(value) for value in values) + "\n"


def _shown(values: tuple[object, ...]) -> str:
    """Return the values as `{{value}}` shows them."""
    return sprint(*("<no value>" if value is None else value for value in values))


def _html(*values: object) -> str:
    return _shown(values).translate(_HTML)


def _js(*values: object) -> str:
    return _shown(values).translate(_JsEscapes())


class _JsEscapes(dict[int, str]):
    """A table for `str.translate` that computes each character's escape when it is first needed."""

    def __missing__(self, code: int) -> str:
        char = chr(code)
        if char in "\\'\"":
            escape = "\\" + char
        elif char in "<>&=" or code < 0x20 or (code >= 0x80 and not char.isprintable()):
            escape = f"\\u{code:04X}"
        else:
            escape = char
        self[code] = escape
        return escape


def _urlquery(*values: object) -> str:
    return quote_plus(utf8(_shown(values)))


def escape_all(text: str) -> tuple[str, ...]:
    """Return the text as each of the escaping functions writes it."""
    return _html(text), _js(text), _urlquery(text)


def _call(function: object, *_: object) -> object:
    raise CallError(f"non-function of type {type_name(function)}")


def _and_or(*_: object) -> object:
    raise AssertionError("`and` and `or` are evaluated where their arguments are")


_ONE_ARGUMENT = ("any",)
_TWO_ARGUMENTS = ("any", "any")

BUILTINS: Mapping[str, Function] = {
    "and": Function(_and_or, _ONE_ARGUMENT, "any"),
    "or": Function(_and_or, _ONE_ARGUMENT, "any"),
    "not": Function(lambda value: not is_true(value), _ONE_ARGUMENT),
    "eq": Function(compare.equal, _ONE_ARGUMENT, "any"),
    "ne": Function(compare.unequal, _TWO_ARGUMENTS),
    "lt": Function(compare.less, _TWO_ARGUMENTS),
    "le": Function(compare.less_or_equal, _TWO_ARGUMENTS),
    "gt": Function(compare.greater, _TWO_ARGUMENTS),
    "ge": Function(compare.greater_or_equal, _TWO_ARGUMENTS),
    "len": Function(length, _ONE_ARGUMENT),
    "index": Function(index, _ONE_ARGUMENT, "any"),
    "slice": Function(part, _ONE_ARGUMENT, "any"),
    "print": Function(sprint, (), "any"),
    "println": Function(_println, (), "any"),
    "printf": Function(sprintf, ("string",), "any"),
    "html": Function(_html, (), "any"),
    "js": Function(_js, (), "any"),
    "urlquery": Function(_urlquery, (), "any"),
    "call": Function(_call, _ONE_ARGUMENT, "any"),
}
