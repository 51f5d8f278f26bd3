"""Literals of Go's source text: strings, characters and numbers; and how Go quotes a text."""

import re

_ESCAPE = re.compile(
    r"\\(?:([abfnrtv\\'\"])|([0-7]{3})|x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8}))"
)
_NAMED = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
}
_ESCAPED = {text: "\\" + name for name, text in _NAMED.items()} | {"\\": "\\\\"}
_OCTAL = re.compile(r"0[0-7_]+")
_FLOAT = re.compile(r"(?i)(?:\d[\d_]*)?\.?(?:\d[\d_]*)?(?:e[+-]?\d+)?")
_HEX_FLOAT = re.compile(r"(?i)0x[\da-f.]+p[+-]?\d+")


def utf8(text: str) -> bytes:
    """Encode a text as UTF-8, turning its surrogate escapes back into their bytes."""
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:  # other lone surrogates, which only JSON's escapes can make
        return re.sub("[\ud800-\udc7f\udd00-\udfff]", "\ufffd", text).encode(
            "utf-8", "surrogateescape"
        )


def from_utf8(data: bytes) -> str:
    """Decode UTF-8 with surrogate escapes, so that `utf8` restores the bytes."""
    return data.decode("utf-8", "surrogateescape")


def unquoted(literal: str) -> str:
    """Return the value of a quoted string or character.

    Raises ValueError for an escape that Go does not have.
    """
    quote = literal[0]
    text = literal[1:-1]
    if quote == "`":
        return text.replace("\r", "")
    parts: list[bytes] = []
    at = 0
    for match in re.finditer(r"\\", text):
        if match.start() < at:
            continue
        escape = _ESCAPE.match(text, match.start())
        if escape is None or (escape[1] in ("'", '"') and escape[1] != quote):
            raise ValueError("invalid syntax")
        parts += (utf8(text[at : match.start()]), _decode_escape(escape))
        at = escape.end()
    return from_utf8(b"".join((*parts, utf8(text[at:]))))


def _decode_escape(escape: re.Match[str]) -> bytes:
    name, octal, byte, short, long = escape.groups()
    if name:
        return _NAMED.get(name, name).encode()
    if octal or byte:
        code = int(octal, 8) if octal else int(byte, 16)
        if code > 0xFF:
            raise ValueError("invalid syntax")
        return bytes((code,))
    code = int(short or long, 16)
    if code > 0x10FFFF or 0xD800 <= code < 0xE000:
        raise ValueError("invalid syntax")
    return chr(code).encode()


def number(literal: str) -> int | float:
    """Return the value of a number literal.  Raises ValueError if it is invalid."""
    is_negative = literal[0] == "-"
    sign = -1 if is_negative else 1
    digits = literal[1:] if is_negative else literal.lstrip("+")
    if _OCTAL.fullmatch(digits):
        return sign * int(digits, 8)
    if _HEX_FLOAT.fullmatch(digits):
        return sign * float.fromhex(digits)
    if re.search(r"(?i)^0x|^0b|^0o|^[\d_]+$", digits):
        return sign * int(digits, 0)
    if not _FLOAT.fullmatch(digits):
        raise ValueError(literal)
    return sign * float(digits)


def quoted(text: str, *, quote: str = '"', is_ascii: bool = False) -> str:
    """Quote a text as Go does."""
    return quote + text.translate(_Escapes(quote, is_ascii=is_ascii)) + quote


class _Escapes(dict[int, str]):
    """A table for `str.translate` that computes each character's escape when it is first needed."""

    def __init__(self, quote: str, *, is_ascii: bool) -> None:
        super().__init__({ord(char): escape for char, escape in _ESCAPED.items()})
        self[ord(quote)] = "\\" + quote
        self._is_ascii = is_ascii

    def __missing__(self, code: int) -> str:
        escape = self._escape(code)
        self[code] = escape
        return escape

    def _escape(self, code: int) -> str:
        if chr(code).isprintable() and (code < 0x80 or not self._is_ascii):
            return chr(code)
        if 0xDC80 <= code < 0xDD00:
            return f"\\x{code - 0xDC00:02x}"
        if code < 0x20 or code == 0x7F:
            return f"\\x{code:02x}"
        return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"
