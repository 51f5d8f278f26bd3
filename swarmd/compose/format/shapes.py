"""Defines the shapes: functions that each read one kind of value, and that make up the schema.

A shape takes a parsed and interpolated YAML value, and its place in the file.  It returns the value
in the normal form that `stack config` prints: long syntax, durations and sizes as canonical text,
and lists of pairs as mappings.  For a value that the format does not allow, it raises ComposeError
in the words of Docker's JSON schema.

A string is accepted for a number or a boolean, because it may come from an interpolation, or from a
program that quotes everything.

The `accepts` decorator describes a shape to editors; see `json_schema`.
"""

import re
from collections.abc import Callable, Mapping

from swarmd.compose.format.json_schema import (
    BOOLEAN,
    INTEGER,
    NULL,
    NUMBER,
    SCALAR,
    STRING,
    accepts,
    describe,
    either,
    list_of,
    mapping_of,
    object_with,
    string_matching,
)
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.compose.reading.interpolate import Substituted, plain
from swarmd.lib import golang

type Shape = Callable[[Json, Place], Json]

#: How classic Swarm's scheduling rules in `environment` begin.
CLASSIC_RULES = ("constraint:", "affinity:", "reschedule:")
_TRUE = ("y", "yes", "true", "on")
_FALSE = ("n", "no", "false", "off")
#: Matches a decimal number that looks like octal permissions without the leading zero.
_FORGOTTEN_ZERO = re.compile(r"1?[4-7][04-7]{2}")
_SHELL_PIECE = re.compile(
    r"""'[^']*'|"(?:[^"\\]|\\.)*"|\\.|(?P<operator>(?<!\S)\d>|[;&|<>])|.""", re.DOTALL
)


@accepts(lambda: STRING)
def text(value: Json, at: Place) -> str:
    """Read a string.  Numbers and booleans are refused."""
    if not isinstance(value, str):
        raise at.mismatch("must be a string")
    return str(value)


@accepts(lambda: either(INTEGER, string_matching("-?[0-9]+")))
def integer(value: Json, at: Place) -> int:
    """Read a whole number."""
    if isinstance(value, str):
        return _cast(_whole_number, value, at, "must be a integer", "strconv.Atoi: parsing")
    value = _as_whole(value)
    if isinstance(value, bool) or not isinstance(value, int):
        raise at.mismatch("must be a integer")
    return value


def _as_whole(value: Json) -> Json:
    """Convert a float such as `2.0` or `1e9` to an int, because a JSON schema counts it as one."""
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _whole_number(text: str) -> int:
    """Parse an integer, but refuse the spaces and underscores that Python's `int` accepts."""
    if not text.removeprefix("-").isdecimal():
        raise ValueError(text)
    return int(text)


@accepts(lambda: describe(integer) | {"minimum": 0})
def count(value: Json, at: Place) -> int:
    """Read a whole number that is not negative."""
    number = integer(value, at)
    if number < 0:
        raise at.mismatch("must not be negative")
    return number


def permissions(value: Json, at: Place) -> int:
    """Read a file's mode.  As in Docker, `444` is decimal, and so differs from `0444`."""
    mode = count(value, at)
    if _FORGOTTEN_ZERO.fullmatch(str(mode)):
        what = f"{mode} is a decimal number, which stands for the permissions {mode:04o}"
        at.note(Severity.DOUBTFUL, f"{what}: write 0{mode}")
    return mode


@accepts(lambda: either(STRING, NUMBER))
def number(value: Json, at: Place) -> float:
    """Read an integer or a float."""
    if isinstance(value, str):
        return _cast(float, value, at, "must be a number", "strconv.ParseFloat: parsing")
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise at.mismatch("must be a number")
    return value


@accepts(lambda: either(BOOLEAN, STRING))
def boolean(value: Json, at: Place) -> bool:
    """Read a boolean.  A string may also be yes, on, no or off."""
    if isinstance(value, str) and value.lower() in _TRUE + _FALSE:
        return value.lower() in _TRUE
    if isinstance(value, Substituted):
        raise _make_cast_error(at, f"invalid boolean: {value}")
    if not isinstance(value, bool):
        raise at.mismatch("must be a boolean")
    return value


@accepts(lambda: either(STRING, NUMBER))
def text_or_number(value: Json, at: Place) -> str:
    """Read a string, or a number, which is formatted as Go prints it."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return golang.number_text(value)
    if not isinstance(value, str):
        raise at.mismatch("must be a string or number")
    return str(value)


def parsed[T](read: Callable[[str], T], value: Json, at: Place) -> T:
    """Apply `read` to the value's text, and turn a ValueError into a ComposeError at `at`."""
    content = text_or_number(value, at)
    try:
        return read(content)
    except ValueError as error:
        raise at.refusal(str(error)) from error


@accepts(lambda: string_matching(golang.DURATION_PATTERN))
def duration(value: Json, at: Place) -> str:
    """Read a duration, and return it in Go's normal form: `90s` becomes `1m30s`."""
    return golang.duration_text(parsed(golang.nanoseconds, text(value, at), at))


@accepts(lambda: either(STRING, NUMBER))
def size(value: Json, at: Place) -> str:
    """Read a size, and return its bytes as a string: `64m` becomes `"67108864"`."""
    return str(bytes_count(value, at))


@accepts(lambda: either(STRING, NUMBER))
def bytes_count(value: Json, at: Place) -> int:
    """Read a size, and return its bytes as a number: `64m` becomes 67108864."""
    return parsed(golang.size_bytes, _as_whole(value), at)


@accepts(lambda: either(STRING, NUMBER))
def cpus(value: Json, at: Place) -> str:
    """Read a number of CPUs, such as `0.5`, and return it as written."""
    parsed(golang.nano_cpus, value, at)
    return text_or_number(value, at)


@accepts(lambda: either(STRING, list_of(STRING)))
def command(value: Json, at: Place) -> list[str]:
    """Read a list of words, or a line that is split into words."""
    if not isinstance(value, str):
        return texts(value, at, expected="must be a string or list")
    line = _prepare_compose_split(value, at) if at.is_compose else value
    return parsed(golang.split_command, line, at)


def _prepare_compose_split(line: str, at: Place) -> str:
    """Prepare a line to be split as Compose splits it.

    Compose treats `#` as an ordinary character, and drops everything from the first shell operator
    on.
    """
    pieces: list[str] = []
    for piece in _SHELL_PIECE.finditer(line):
        if piece["operator"]:
            why = f"no shell reads this line, so it ends before {piece[0]}: write sh -c '…'"
            at.note(Severity.DOUBTFUL, why)
            break
        pieces.append("\\#" if piece[0] == "#" else piece[0])
    return "".join(pieces)


@accepts(lambda: either(STRING, list_of(STRING)))
def strings(value: Json, at: Place) -> list[str]:
    """Read one string or a list of strings, and return a list."""
    return [str(value)] if isinstance(value, str) else unique(value, at, "must be a string or list")


@accepts(lambda: list_of(STRING))
def unique(value: Json, at: Place, expected: str = "must be a list") -> list[str]:
    """Read a list of strings, and drop the duplicates as Compose does."""
    return list(dict.fromkeys(texts(value, at, expected=expected)))


@accepts(lambda: list_of(STRING))
def texts(value: Json, at: Place, *, expected: str = "must be a list") -> list[str]:
    """Read a list of strings."""
    return [text(item, at / index) for index, item in enumerate(listed(value, at, expected))]


@accepts(lambda: either(mapping_of(SCALAR), list_of(STRING)))
def pairs(value: Json, at: Place) -> dict[str, Json]:
    """Read a mapping or a list of `KEY=value` into a sorted mapping.  A missing value becomes ""."""
    entries = _pairs(value, at)
    return {key: "" if item is None else item for key, item in entries.items()}


@accepts(lambda: describe(pairs))
def environment(value: Json, at: Place) -> dict[str, Json]:
    """Read as `pairs` does, but a missing value becomes None, which selects the client's variable."""
    variables: dict[str, Json] = dict(_pairs(value, at))
    if isinstance(value, list) and at.document.major_version != "3" and not at.is_compose:
        # Rules stay whole: `constraint:node!=a` and `constraint:node!=b` are not one variable.
        variables = {
            name: item for name, item in variables.items() if not name.startswith(CLASSIC_RULES)
        }
        variables |= {line: None for line in texts(value, at) if line.startswith(CLASSIC_RULES)}
    return variables


@accepts(lambda: mapping_of(SCALAR))
def options(value: Json, at: Place) -> dict[str, Json]:
    """Read a mapping of strings or numbers, and sort it.  A null becomes ""."""
    entries = mapped(value, at)
    return {key: _text_or_none(entries[key], at / key) or "" for key in sorted(entries)}


@accepts(lambda: either(mapping_of(describe(strings)), list_of(STRING)))
def hosts(value: Json, at: Place) -> list[str]:
    """Read extra hosts as a list of `name:address`, without the brackets of IPv6 addresses.

    An entry may also be written as `name=address`, and the whole list as a mapping.
    """
    if isinstance(value, dict):
        lines = [
            f"{name}:{address}"
            for name in sorted(value)
            for address in strings(value[name], at / name)
        ]
    else:
        lines = unique(value, at, "must be a mapping or list")
    entries: list[str] = []
    for index, line in enumerate(lines):
        name, separator, address = line.partition("=" if "=" in line else ":")
        if not separator:
            raise (at if isinstance(value, dict) else at / index).refusal(f"bad format: {line!r}")
        addresses = address.split(",") if at.is_compose else [address]
        for part in addresses:
            bare = part[1:-1] if part.startswith("[") and part.endswith("]") else part
            entries.append(f"{name}:{bare}")
    return entries


def fields(
    table: Mapping[str, Shape], *, keeps: tuple[str, ...] = (), needs: tuple[str, ...] = ()
) -> Shape:
    """Return the shape of a mapping with the keys of `table`, in that order, and any `x-` keys.

    Zero values (`""`, 0, false, empty) are left out, so that they override nothing when files are
    merged.  Keys in `keeps` are exempt, since their zero differs from their absence.  In
    Compose's dialect a zero overrides, so it stays.

    A null value counts as an absent key, as in Compose, except for keys in `needs`.  `docker
    compose config` writes nulls, and commenting out a whole list leaves one.
    """

    @accepts(lambda: object_with({key: describe(shape) for key, shape in table.items()}, "^x-"))
    def read(value: Json, at: Place) -> dict[str, Json]:
        entries = mapped(value, at)
        for key in entries:
            if key not in table and not key.startswith("x-"):
                raise at.stray(key)
        normalised: dict[str, Json] = {}
        for key, shape in table.items():
            if key not in entries or (entries[key] is None and key not in needs):
                continue
            item = shape(entries[key], at / key)
            keeps_zero = key in keeps or (at.is_compose and item is not None)
            if item or keeps_zero:
                normalised[key] = item
        for key in sorted(entries):
            if key not in table:
                normalised[key] = plain(entries[key])
        return normalised

    return read


def named(shape: Shape) -> Shape:
    """Return the shape of a mapping from names that the user chooses to `shape`, sorted by name."""

    @accepts(lambda: mapping_of(describe(shape)))
    def read(value: Json, at: Place) -> dict[str, Json]:
        entries = mapped(value, at)
        for name in entries:
            if not name or not set(name) <= _NAME_CHARACTERS:
                raise at.stray(name)
        return {name: shape(entries[name], at / name) for name in sorted(entries)}

    return read


def each(shape: Shape) -> Shape:
    """Return the shape of a list whose items have `shape`."""

    @accepts(lambda: list_of(describe(shape)))
    def read(value: Json, at: Place) -> list[Json]:
        return [shape(item, at / index) for index, item in enumerate(listed(value, at))]

    return read


def or_null(shape: Shape) -> Shape:
    """Return a shape like `shape` that reads null as an empty mapping."""

    @accepts(lambda: either(describe(shape), NULL))
    def read(value: Json, at: Place) -> Json:
        return shape({} if value is None else value, at)

    return read


def one_of(*words: str) -> Shape:
    """Return a shape that accepts only these words."""
    expected = ", ".join(f'"{word}"' for word in words)

    @accepts(lambda: string_matching("|".join(words)))
    def read(value: Json, at: Place) -> str:
        choice = text(value, at)
        if choice not in words:
            raise at.mismatch(f"must be one of the following: {expected}")
        return choice

    return read


def without_effect(severity: Severity, why: str, *, has_remedy: bool = True) -> Shape:
    """Return a shape that accepts any value unchanged, and adds the note `why`."""

    @accepts(lambda: {"description": f"Note: {why}."})
    def read(value: Json, at: Place) -> Json:
        at.note(severity, why, has_remedy=has_remedy)
        return plain(value)

    return read


def by_dialect(*, stack: Shape, compose: Shape) -> Shape:
    """Return a shape that depends on the dialect.  Editors get the schema of Compose's shape."""

    @accepts(lambda: describe(compose))
    def read(value: Json, at: Place) -> Json:
        shape = compose if at.is_compose else stack
        return shape(value, at)

    return read


def mapped(value: Json, at: Place, expected: str = "must be a mapping") -> dict[str, Json]:
    """Return the value if it is a mapping, and raise ComposeError otherwise."""
    if not isinstance(value, dict):
        raise at.mismatch(expected)
    return value


def listed(value: Json, at: Place, expected: str = "must be a list") -> list[Json]:
    """Return the value if it is a list, and raise ComposeError otherwise."""
    if not isinstance(value, list):
        raise at.mismatch(expected)
    return value


def _pairs(value: Json, at: Place) -> dict[str, str | None]:
    if isinstance(value, str) and value.startswith("-"):
        raise at.mismatch("must be a mapping or list; a dash needs a space after it")
    if isinstance(value, list):
        for index, item in enumerate(value):
            if isinstance(item, dict):
                raise (at / index).mismatch("must be a string; write KEY=value after a dash")
        parts = [line.partition("=") for line in texts(value, at)]
        values = {key: content if equals else None for key, equals, content in parts}
    else:
        entries = mapped(value, at, "must be a mapping or list")
        values = {key: _text_or_none(item, at / key) for key, item in entries.items()}
    return {key: values[key] for key in sorted(values)}


def _text_or_none(value: Json, at: Place) -> str | None:
    if value is None:
        return None
    if not isinstance(value, str | int | float):
        raise at.mismatch("must be a string, number or null")
    return _format_boolean(value) or text_or_number(value, at)


def _format_boolean(value: Json) -> str:
    """Return `true` or `false` for a boolean, which Compose reads as a string, and otherwise ""."""
    return str(value).lower() if isinstance(value, bool) else ""


def _cast[T](read: Callable[[str], T], value: str, at: Place, expected: str, reader: str) -> T:
    """Parse a string as a number.  The error is Docker's, which differs after an interpolation."""
    try:
        return read(value)
    except ValueError as error:
        if not isinstance(value, Substituted):
            raise at.mismatch(expected) from error
        raise _make_cast_error(at, f"{reader} {golang.quoted(value)}: invalid syntax") from error


def _make_cast_error(at: Place, problem: str) -> Exception:
    return at.error(
        f"error while interpolating {at.dotted}: failed to cast to expected type: {problem}"
    )


_NAME_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")
