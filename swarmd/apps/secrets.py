"""Defines *markers*: placeholders for secrets, used while a template's texts are combined.

The client never knows the value of a generated secret.  So a marker passes through Compose's
interpolation instead of the value.  At the end the marker becomes `{{secret "NAME"}}`, which the
node fills in.  This module does no I/O.
"""

import re
from collections.abc import Callable, Mapping
from urllib.parse import quote_plus

#: Unicode keeps these two for private use, so no syntax gives them a meaning.
_START = "\ue000"
_END = "\ue001"
_MARKER = re.compile(rf"{_START}([\w.-]+){_END}", re.ASCII)
_OPENING_BRACE = re.compile(rf"\{{(?=[{{{_START}])")
_URL_PASSWORD = re.compile(rf"(://[^\s:/@]*:){_MARKER.pattern}@", re.ASCII)
_ACTION = re.compile(r'\{\{(?:"\{"|secret "([\w.-]+)"( \| urlquery)?)\}\}', re.ASCII)


def mark(name: str) -> str:
    """Make the marker of a secret."""
    return f"{_START}{name}{_END}"


def find_marked(text: str) -> list[str]:
    """List the names of the secrets in a text."""
    return _MARKER.findall(text)


def to_go_template(text: str) -> str:
    """Make a template that expands to the text, with the secrets filled in."""
    text = _OPENING_BRACE.sub('{{"{"}}', text)
    text = _URL_PASSWORD.sub(r'\1{{secret "\2" | urlquery}}@', text)
    return _MARKER.sub(r'{{secret "\1"}}', text)


def expand_go_template(
    text: str, secrets: Mapping[str, str], write: Callable[[str, str], str]
) -> str:
    """Expand a result of `to_go_template`.  `write` gets each secret's name and encoded value."""

    def replace(match: re.Match[str]) -> str:
        name, is_in_url = match.groups()
        if name not in secrets:
            # Without a name, the action is the escaped brace.  An unknown secret is left as it is.
            return match[0] if name else "{"
        return write(name, quote_plus(secrets[name]) if is_in_url else secrets[name])

    return _ACTION.sub(replace, text)
