"""Makes untrusted text safe to print: one line, no terminal control sequences."""

import shlex
from collections.abc import Callable, Mapping
from typing import Any

#: Control characters, line and paragraph separators, and those that turn the direction of writing.
_UNPRINTABLE = (*range(0x20), *range(0x7F, 0xA0), *range(0x2028, 0x202F), *range(0x2066, 0x206A))
_ESCAPES: Mapping[int, str] = {
    code: chr(code).encode("unicode_escape").decode() for code in _UNPRINTABLE
}
_JSON_ESCAPES = {code: f"\\u{code:04x}" for code in _UNPRINTABLE if code >= ord(" ")}


def one_line(text: str) -> str:
    r"""Return `text` with its control characters escaped, so that a line break becomes \n."""
    return text if text.isprintable() else text.translate(_ESCAPES)


def quote_word(text: str) -> str:
    """Quote a word for a command that the user will paste.

    Use it even after `#`, because an interactive zsh has no comments by default.
    """
    return shlex.quote(one_line(text))


def in_lines(text: str) -> str:
    """Like `one_line`, but keeps line breaks and tabs."""
    return "".join(char if char in "\n\t" else one_line(char) for char in text)


def in_values(value: Any, escape: Callable[[str], str] = one_line) -> Any:
    """Return decoded JSON with each string and key escaped."""
    match value:
        case str():
            return escape(value)
        case dict():
            return {escape(key): in_values(inner, escape) for key, inner in value.items()}
        case list():
            return [in_values(inner, escape) for inner in value]
        case _:
            return value


def in_json(text: str) -> str:
    """Escape the control characters in JSON text that encoders leave as they are."""
    return text if text.isprintable() else text.translate(_JSON_ESCAPES)
