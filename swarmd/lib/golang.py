"""Go's formats for flags and compose files: durations, sizes, CPUs, command lines, numbers.

Each parser raises ValueError with the same message as the Go parser that Docker uses (`time`, `big`,
`go-units`, `shlex`).  The caller adds the location.
"""

import math
import re
from datetime import datetime
lazy from decimal import Decimal

_UNITS_NS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "μs": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
#: Matches every text that `nanoseconds` accepts.
DURATION_PATTERN = f"[-+]?(0|([0-9.]+({'|'.join(_UNITS_NS)}))+)"
_SECOND_NS = _UNITS_NS["s"]
_MAX_INT64 = 2**63 - 1
_DURATION_PART = re.compile(r"([0-9]*)(?:\.([0-9]*))?([^0-9.]*)")
_UNIX_TIME = re.compile(r"([0-9]+)(?:\.([0-9]+))?")
_DATE_BEFORE_ZONE = re.compile(r"^([0-9]{4}-[0-9]{2}-[0-9]{2})(?=[-+Z])")
#: The number ends with the last digit, dot or blank.
_SIZE = re.compile(r"(?:(.*[0-9.])|(.*) )([^0-9. ]*)", re.DOTALL)
_SIZE_SUFFIX = re.compile(r"(?:([kmgtp])i?)?b?", re.IGNORECASE | re.ASCII)
_FRACTION = re.compile(r"([-+]?)([0-9]{1,30})/([0-9]{1,30})")
_DECIMAL = re.compile(r"([-+]?)([0-9]{0,30})(?:\.([0-9]{0,30}))?(?:[eE]([-+]?[0-9]{1,2}))?")
_DIGIT_SEPARATOR = re.compile(r"(?<=[0-9])_(?=[0-9])")
_ESCAPES = dict(zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True))

#: From 10**6 on, Go's `%v` prints a float with its exponent.
_FIRST_EXPONENT = 6


def int64_or_zero(number: int) -> int:
    """Return the number if Go's int64 can hold it, or else 0."""
    return number if -_MAX_INT64 - 1 <= number <= _MAX_INT64 else 0


def nanoseconds(text: str) -> int:
    """Parse a duration such as `1m30s`, `1.5h` or `-5s` into nanoseconds, as Go's `ParseDuration`.

    Raises ValueError.
    """
    invalid = ValueError(f"time: invalid duration {quoted(text)}")
    sign = -1 if text.startswith("-") else 1
    rest = text[1:] if text.startswith(("-", "+")) else text
    if rest == "0":
        return 0
    if not rest:
        raise invalid
    total = 0
    while rest:
        part = _DURATION_PART.match(rest)
        if part is None:
            raise invalid
        whole, fraction, unit_name = part.groups()
        if not (whole or fraction):
            raise invalid
        if not unit_name:
            raise ValueError(f"time: missing unit in duration {quoted(text)}")
        unit = _UNITS_NS.get(unit_name)
        if unit is None:
            raise ValueError(f"time: unknown unit {quoted(unit_name)} in duration {quoted(text)}")
        total += _scale(whole, fraction, unit)
        rest = rest[part.end() :]
    if total > _MAX_INT64:
        raise invalid
    return sign * total


def moment_ns(text: str, now_ns: int) -> int:
    """Parse a Unix time, an age such as `42m`, or a date and time, into nanoseconds since 1970.

    It follows Docker's `GetTimestamp`.  A date without a zone is local time.  Raises ValueError.
    """
    if match := _UNIX_TIME.fullmatch(text):
        return _scale(match[1], match[2], _SECOND_NS)
    try:
        return now_ns - nanoseconds(text)
    except ValueError:
        # Python would read the zone of a bare date as the time of day.
        moment = datetime.fromisoformat(_DATE_BEFORE_ZONE.sub(r"\1T00", text))
    return round(moment.timestamp() * 1e6) * 1000


def lifetime_text(value_ns: int) -> str:
    """Format a duration as `duration_text` does, but whole days as `3d`."""
    days, rest = divmod(value_ns, 86_400 * 10**9)
    return f"{days}d" if days and not rest else duration_text(value_ns)


def duration_text(value_ns: int) -> str:
    """Format a duration as Go does: `1m30s`, `500ms`, `1h0m0s`, `0s`."""
    sign = "-" if value_ns < 0 else ""
    rest = abs(value_ns)
    if rest < _SECOND_NS:
        for unit in ("ms", "µs", "ns"):
            if rest >= _UNITS_NS[unit]:
                return sign + _format_decimal(rest, _UNITS_NS[unit]) + unit
        return "0s"
    minutes, rest = divmod(rest, _UNITS_NS["m"])
    hours, minutes = divmod(minutes, 60)
    if hours:
        text = f"{hours}h{minutes}m"
    elif minutes:
        text = f"{minutes}m"
    else:
        text = ""
    return f"{sign}{text}{_format_decimal(rest, _SECOND_NS)}s"


def size_bytes(text: str) -> int:
    """Parse a size as Docker's `units.RAMInBytes` does, in powers of 1024.  Raises ValueError.

    `64Mi`, which Docker refuses, is what people who know Kubernetes write for `64MiB`.
    """
    match = _SIZE.fullmatch(text)
    number = _parse_decimal(match[1] or match[2]) if match else None
    if match is None or number is None:
        raise ValueError(f"invalid size: '{text}'")
    numerator, denominator = number
    if numerator < 0:
        raise ValueError(f"invalid size: '{text}'")
    suffix = _SIZE_SUFFIX.fullmatch(match[3])
    if suffix is None:
        raise ValueError(f"invalid suffix: '{match[3].lower()}'")
    power = "kmgtp".index(suffix[1].lower()) + 1 if suffix[1] else 0
    unit_bytes = 1 << (10 * power)
    size = numerator * unit_bytes // denominator
    if size > _MAX_INT64:
        raise ValueError(f"invalid size: '{text}'")
    return size


def nano_cpus(text: str) -> int:
    """Parse a number of cores (`0.5`, `1/2`, `5e-1`) into billionths.

    Raises ValueError, also for a value that is more precise than that.
    """
    unreadable = ValueError(f"failed to parse {text} as a rational number")
    if fraction := _FRACTION.fullmatch(text):
        numerator = int(fraction[1] + fraction[2])
        denominator = int(fraction[3])
    elif number := _parse_decimal(text):
        numerator, denominator = number
    else:
        raise unreadable
    if not denominator:
        raise unreadable
    nano, rest = divmod(numerator * 10**9, denominator)
    if rest:
        raise ValueError("value is too precise")
    if abs(nano) > _MAX_INT64:
        raise unreadable
    return nano


def _parse_decimal(text: str) -> tuple[int, int] | None:
    """Return (numerator, denominator) of `1.5`, `1_000` or `5e+08`, or None for any other text."""
    decimal = _DECIMAL.fullmatch(_DIGIT_SEPARATOR.sub("", text))
    if decimal is None:
        return None
    sign, whole, fraction, exponent_text = decimal.groups("")
    if not (whole or fraction):
        return None
    mantissa = int(sign + whole + fraction)
    exponent = int(exponent_text or 0) - len(fraction)
    if exponent >= 0:
        return mantissa * 10**exponent, 1
    return mantissa, 10**-exponent


def number_text(value: float) -> str:
    """Format a YAML number as Go prints it: `1.10` → `1.1`, `2500000.0` → `2.5e+06`."""
    if isinstance(value, int) or not math.isfinite(value):
        return {"inf": "+Inf", "-inf": "-Inf", "nan": "NaN"}.get(str(value), str(value))
    shortest = Decimal(repr(value)).normalize()
    if not value or -4 <= shortest.adjusted() < _FIRST_EXPONENT:
        return format(shortest, "f")
    return f"{value:.{len(shortest.as_tuple().digits) - 1}e}"


def size_text(size_bytes: float) -> str:
    """Format a size with four significant digits and a binary unit: "1.952GiB" (go-units BytesSize)."""
    for unit in ("B", "KiB", "MiB", "GiB", "TiB", "PiB"):
        if size_bytes < 1024:
            return f"{size_bytes:.4g}{unit}"
        size_bytes /= 1024
    return f"{size_bytes:.4g}EiB"


def quoted(text: str) -> str:
    """Quote a text as Go's `%q` does, which shows invisible characters such as a carriage return."""
    return '"' + "".join(map(_escaped, text)) + '"'


def _escaped(character: str) -> str:
    if character in _ESCAPES:
        return f"\\{_ESCAPES[character]}"
    if character.isprintable():
        return character
    code = ord(character)
    if character.isascii():
        return f"\\x{code:02x}"
    return f"\\U{code:08x}" if code >> 16 else f"\\u{code:04x}"


def split_command(text: str) -> list[str]:
    """Split a command line into words, as Docker's `shlex` does; nothing is expanded.

    Blanks separate; `'...'` is literal; in `"..."` and outside, a backslash makes the next
    character literal (also `n`: no escapes are known); `#` where a word could begin ends the line.
    Raises ValueError for a quote or backslash that nothing closes.
    """
    words: list[str] = []
    rest = text
    while True:
        rest = _WORD_SEPARATOR.sub("", rest, count=1)
        if not rest:
            return words
        word, rest = _split_first_word(rest)
        words.append(word)


_WORD_SEPARATOR = re.compile(r"(?:[ \t\r\n]+|#[^\n]*)*")
_PIECE = re.compile(
    r"""'(?P<literal>[^']*)' | "(?P<double>(?:[^"\\]|\\.)*)" | \\(?P<escaped>.) """
    r"""| (?P<plain>[^ \t\r\n'"\\]+)""",
    re.DOTALL | re.VERBOSE,
)


def _split_first_word(text: str) -> tuple[str, str]:
    """Return the first word and the text that follows it."""
    pieces: list[str] = []
    at = 0
    while at < len(text) and text[at] not in " \t\r\n":
        piece = _PIECE.match(text, at)
        if piece is None:
            trailing_backslashes = len(text) - len(text.rstrip("\\"))
            is_escape = text[at] != "'" and trailing_backslashes % 2 == 1
            missing = "after escape character" if is_escape else "when expecting closing quote"
            raise ValueError(f"EOF found {missing}")
        content = piece[piece.lastgroup or 0]
        is_double = piece.lastgroup == "double"
        pieces.append(re.sub(r"\\(.)", r"\1", content, flags=re.DOTALL) if is_double else content)
        at = piece.end()
    return "".join(pieces), text[at:]


def _scale(whole: str, fraction: str | None, unit: int) -> int:
    """Return `whole.fraction` times `unit`, rounded down, without going through a float."""
    digits = fraction or ""
    value = int(f"0{whole}{digits}")
    return value * unit // int(f"1{'0' * len(digits)}")


def _format_decimal(value: int, unit: int) -> str:
    whole, rest = divmod(value, unit)
    digits = len(str(unit)) - 1
    fraction = str(rest).rjust(digits, "0").rstrip("0") if rest else ""
    return f"{whole}.{fraction}" if fraction else str(whole)
