"""Reads TOML as leniently as Dokploy's parser does, because its catalogue relies on that.  Pure."""

import contextlib
import re
import tomllib
from typing import Any

#: A comment or a string.  Only the strings in the group have escapes.
_TOKEN = re.compile(
    r"#[^\n]*+|'''.*?(?:'{3,5}|\Z)|'[^'\n]*+'?"
    r'|("""(?:[^"\\]++|\\.|"(?!""))*+"{0,5}|"(?:[^"\\\n]++|\\.)*+"?)',
    re.DOTALL,
)
#: Matches a backslash.  The group holds what follows it if that is a valid escape.
_BACKSLASH = re.compile(r'\\([btnfr"\\]|u[0-9A-Fa-f]{4}|U[0-9A-Fa-f]{8}|[ \t]*+\r?\n)?')
_NO_MOUNTS = re.compile(r"^mounts *= *\[ *\]", re.MULTILINE)


def parse_toml(text: str) -> dict[str, Any]:
    """Keep an unknown escape as it is, and let `[[config.mounts]]` follow `mounts = []`.

    Raises ValueError or RecursionError, with the fault of the text as it was written.
    """
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        with contextlib.suppress(tomllib.TOMLDecodeError):
            return tomllib.loads(_repair(text))
        raise


def _repair(text: str) -> str:
    if "[[config.mounts]]" in text:
        text = _NO_MOUNTS.sub("", text, count=1)
    return _TOKEN.sub(lambda token: _double_backslashes(token[0]) if token[1] else token[0], text)


def _double_backslashes(text: str) -> str:
    return _BACKSLASH.sub(lambda found: found[0] if found[1] else "\\\\", text)
