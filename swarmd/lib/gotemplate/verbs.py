"""Go's fmt: how values are printed, with and without verbs.

    sprint(1, 2, "a") → "1 2a"        sprintf("%05d|%-4s|%q", 7, "a", "b") → `00007|a   |"b"`

As in Go, a mismatch is reported in the text itself: `%!d(string=x)`, `%!s(MISSING)`.
"""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter

from swarmd.lib.gotemplate.errors import CallError
from swarmd.lib.gotemplate.lexer import code_point
from swarmd.lib.gotemplate.literals import quoted, utf8
from swarmd.lib.gotemplate.values import Function, NilPointer, Struct, is_list, type_name

_VERB = re.compile(
    r"%(?P<flags>[+\-# 0]*)(?P<at>\[\d+\])?(?P<width>\*|\d+)?"
    r"(?:\.(?P<precision>\*|\d*))?(?P<at2>\[\d+\])?(?P<verb>.?)",
    re.DOTALL,
)
#: Go's own limit of a width or precision.
_MAX_WIDTH = 1_000_000
#: The most characters that one `printf` may produce.  Its pattern can use a value any number of
#: times.
_MAX_OUTPUT_CHARS = 16_000_000


@dataclass(frozen=True, slots=True)
class _Verb:
    letter: str
    flags: str = ""
    width: int = 0
    precision: int | None = None


def printed(value: object) -> str:
    """Format a value as %v does: [a b], map[k:v], {a b}, true, <nil>."""
    if isinstance(value, str):
        return value
    return str(value) if type(value) is int else _format_value(_Verb("v"), value)


def sprint(*values: object) -> str:
    """Go's `fmt.Sprint`: joins values, with a space between two that are not strings."""
    parts: list[str] = []
    for index, value in enumerate(values):
        if index and not isinstance(value, str) and not isinstance(values[index - 1], str):
            parts.append(" ")
        parts.append(printed(value))
    return "".join(parts)


def sprintf(pattern: str, *values: object) -> str:
    """Return `pattern` with each verb replaced by the next value."""
    printer = _Printer(values)
    text = _VERB.sub(printer.replaced, pattern)
    return text + printer.extra()


class _Printer:
    """Gives each verb its value."""

    def __init__(self, values: Sequence[object]) -> None:
        self._values = values
        self._next = 0
        self._is_reordered = False
        self._output_chars = 0

    def replaced(self, match: re.Match[str]) -> str:
        """Return the text that replaces one verb."""
        text = self._format_verb(match)
        self._output_chars += len(text)
        if self._output_chars > _MAX_OUTPUT_CHARS:
            raise CallError(f"more than {_MAX_OUTPUT_CHARS} characters")
        return text

    def _format_verb(self, match: re.Match[str]) -> str:
        letter = match["verb"]
        if not letter:
            return "%!(NOVERB)"
        if letter == "%":
            return "%"
        self._go_to(match["at"])
        width, is_width_valid = self._read_size(match["width"])
        precision, is_precision_valid = self._read_size(match["precision"])
        complaints = ("" if is_width_valid else "%!(BADWIDTH)") + (
            "" if is_precision_valid else "%!(BADPREC)"
        )
        self._go_to(match["at2"])
        if not 0 <= self._next < len(self._values):
            return f"{complaints}%!{letter}({'BADINDEX' if self._is_reordered else 'MISSING'})"
        value = self._values[self._next]
        self._next += 1
        flags = match["flags"] + ("-" if width < 0 else "")
        given_precision = None if match["precision"] is None or precision < 0 else precision
        return complaints + _format_value(_Verb(letter, flags, abs(width), given_precision), value)

    def extra(self) -> str:
        """Return Go's complaint about the values that no verb has used."""
        unused = self._values[self._next :]
        if not unused or self._is_reordered:
            return ""
        return "%!(EXTRA " + ", ".join(map(_format_with_type, unused)) + ")"

    def _go_to(self, index: str | None) -> None:
        if index:
            self._is_reordered = True
            self._next = int(index[1:-1]) - 1 if len(index) < 9 else -1

    def _read_size(self, text: str | None) -> tuple[int, bool]:
        """Return a width or precision, and whether it is valid."""
        if text != "*":
            size = int(text) if text and len(text) < 9 else 0
            return (size, True) if size <= _MAX_WIDTH else (0, False)
        value = self._values[self._next] if 0 <= self._next < len(self._values) else None
        self._next += 1
        if type(value) is int and abs(value) <= _MAX_WIDTH:
            return value, True
        return 0, False


def _format_with_type(value: object, verb: _Verb = _Verb("v")) -> str:
    """Return `type=value`, for a value that the verb cannot print.

    Width and precision still apply.
    """
    if value is None:
        return "<nil>"
    return f"{type_name(value)}={_format_value(replace(verb, letter='v'), value)}"


def _format_value(verb: _Verb, value: object) -> str:
    if verb.letter == "T":
        return _pad(verb, type_name(value))
    if value is None or isinstance(value, NilPointer):
        return _pad(verb, "<nil>") if verb.letter == "v" else f"%!{verb.letter}(<nil>)"
    if isinstance(value, Mapping) or is_list(value):
        return _format_collection(verb, value)
    formatter: Callable[[_Verb, object], str | None]
    match value:
        case bool():
            formatter = _format_bool
        case int():
            formatter = _format_integer
        case float():
            formatter = _format_float
        case _:
            formatter = _format_string
    text = formatter(verb, value)
    return f"%!{verb.letter}({_format_with_type(value, verb)})" if text is None else text


def _format_collection(verb: _Verb, value: Mapping[str, object] | Sequence[object]) -> str:
    """Format each item with the same verb.  A struct's methods are left out."""
    if not isinstance(value, Mapping):
        return "[" + " ".join(_format_value(verb, item) for item in value) + "]"
    items = [(name, item) for name, item in value.items() if not isinstance(item, Function)]
    if isinstance(value, Struct):
        is_named = "+" in verb.flags or "#" in verb.flags
        texts = [
            (f"{name}:" if is_named else "") + _format_value(verb, item) for name, item in items
        ]
        return "{" + " ".join(texts) + "}"
    pairs = (
        f"{_format_value(verb, key)}:{_format_value(verb, item)}"
        for key, item in sorted(items, key=itemgetter(0))
    )
    return "map[" + " ".join(pairs) + "]"


def _pad(verb: _Verb, text: str) -> str:
    if "-" in verb.flags:
        return text.ljust(verb.width)
    return text.rjust(verb.width, "0" if "0" in verb.flags else " ")


def _format_bool(verb: _Verb, value: object) -> str | None:
    return _pad(verb, "true" if value else "false") if verb.letter in "tv" else None


def _format_string(verb: _Verb, value: object) -> str | None:
    text = str(value)
    if verb.precision is not None:
        text = text[: verb.precision]
    match verb.letter:
        case "s" | "v" if "#" not in verb.flags or verb.letter == "s":
            return _pad(verb, text)
        case "q" | "v":
            if "#" in verb.flags and verb.letter == "q" and "`" not in text and text.isprintable():
                return _pad(verb, f"`{text}`")
            return _pad(verb, quoted(text, is_ascii="+" in verb.flags))
        case "x" | "X":
            return _pad(verb, _format_hex(verb, utf8(str(value))[: verb.precision]))
        case _:
            return None


def _format_hex(verb: _Verb, data: bytes) -> str:
    prefix = "0x" if "#" in verb.flags and data else ""
    separator = f" {prefix}" if " " in verb.flags else ""
    digits = prefix + separator.join(f"{byte:02x}" for byte in data)
    return digits if verb.letter == "x" else digits.upper()


_BASES = {"v": "d", "d": "d", "b": "b", "o": "o", "O": "o", "x": "x", "X": "X"}
_PREFIXES = {"b": "0b", "o": "0", "x": "0x", "X": "0X"}


def _format_integer(verb: _Verb, value: object) -> str | None:
    assert isinstance(value, int)
    if verb.letter in "cqU":
        return _pad(replace(verb, flags=verb.flags.replace("0", "")), _format_char(verb, value))
    if verb.letter not in _BASES:
        return None
    digits = format(abs(value), _BASES[verb.letter]).rjust(verb.precision or 0, "0")
    prefix = _PREFIXES.get(verb.letter, "") if "#" in verb.flags else ""
    prefix = "0o" if verb.letter == "O" else prefix
    return _add_sign(verb, prefix + digits, is_negative=value < 0, is_exact=verb.precision is None)


def _format_char(verb: _Verb, code: int) -> str:
    char = chr(code) if 0 <= code < 0x110000 and not 0xD800 <= code < 0xE000 else "\ufffd"
    if verb.letter == "U":
        return code_point(char) if "#" in verb.flags else f"U+{code:04X}"
    return char if verb.letter == "c" else quoted(char, quote="'", is_ascii="+" in verb.flags)


def _add_sign(verb: _Verb, digits: str, *, is_negative: bool, is_exact: bool = True) -> str:
    """Add the sign and the padding.  Padding zeros stand between the sign and the digits."""
    sign = "-" if is_negative else next((flag for flag in "+ " if flag in verb.flags), "")
    if verb.letter == "v" and "+" in verb.flags and not is_negative:
        sign = ""
    if "0" in verb.flags and "-" not in verb.flags and is_exact:
        digits = digits.rjust(verb.width - len(sign), "0")
    return _pad(replace(verb, flags=verb.flags.replace("0", "")), sign + digits)


def _format_float(verb: _Verb, value: object) -> str | None:
    assert isinstance(value, float)
    if verb.letter not in "veEfFgG":
        return None
    magnitude = abs(value)
    if verb.letter in "vgG" and verb.precision is None:
        digits = _format_shortest(magnitude)
        digits = digits.upper() if verb.letter == "G" else digits
    else:
        letter = "g" if verb.letter == "v" else verb.letter
        digits = format(magnitude, f".{6 if verb.precision is None else verb.precision}{letter}")
    return _add_sign(verb, digits, is_negative=str(value).startswith("-"))


def _format_shortest(magnitude: float) -> str:
    """Return the fewest digits that identify the number, with an exponent from 1e+06 on."""
    if not math.isfinite(magnitude):
        return "NaN" if math.isnan(magnitude) else "+Inf"
    if magnitude == 0 or 1e-4 <= magnitude < 1e6:
        return repr(magnitude).removesuffix(".0")
    mantissa, _, exponent = repr(magnitude).partition("e")
    whole, _, fraction = mantissa.partition(".")
    power = int(exponent or 0) + len(whole) - 1
    digits = (whole + fraction).rstrip("0")
    point = "." if len(digits) > 1 else ""
    return f"{digits[0]}{point}{digits[1:]}e{power:+03d}"
