"""Recognises the passwords that a template has written out, and that are therefore public.  Pure."""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from swarmd.compose import ComposeError
from swarmd.compose.reading.document import parse

#: Matches a password hash in the format of crypt(3) or PHC.
PASSWORD_HASH = re.compile(
    r"\$(?:argon2(?:id|i|d)|2[abxy]|apr1|scrypt|pbkdf2[\w-]*|[156y])\$\S{16}"
)
URL_PASSWORD = re.compile(r":([^\s:@]+)@")
#: Matches fewer names than those that become secrets: `TOKEN_LIFETIME` and `PASSWORD_FILE` deserve
#: no warning.
_NAME = re.compile(
    r"(?:passw(?:or)?d|(?<!by)pass|pwd|passphrase|secret|token|salt|(?<![a-z])key"
    r"|(?:api|access|master|secret|private)key)(?:[_-]?(?:hash|base))?$",
    re.IGNORECASE,
)
_PUBLIC_NAME = re.compile(r"public|publishable|site_?key", re.IGNORECASE)
#: A switch, a path, a reference to something else, or the beginning of a call in a script.
_NO_PASSWORD = re.compile(
    r"(?:[01]|true|false|yes|no|on|off|null|none|\.?/.*|.*(?:\$\{|\{\{).*|\$\w+|[\w.]+[(\[])?",
    re.IGNORECASE | re.DOTALL,
)


def is_literal_password(name: str, value: str) -> bool:
    """Whether a variable has a password, a key or the hash of one, as plain text."""
    if PASSWORD_HASH.search(value):
        return True
    is_named = _NAME.search(name) and not _PUBLIC_NAME.search(name)
    return bool(is_named) and not _NO_PASSWORD.fullmatch(value)


def find_replaceable(text: str, routed: Collection[str], others: Iterable[str]) -> dict[str, str]:
    """Return the literal passwords in the variables of a Compose file's routed services.

    A password is left out if the file or `others` repeat it, because the app needs all its copies
    to be the same.
    """
    services = _read_services(text)
    variables = [(name, *pair) for name in services for pair in _list_variables(services[name])]
    passwords = {(key, value) for _, key, value in variables if is_literal_password(key, value)}
    commands = (
        str(service.get(key, ""))
        for service in services.values()
        for key in ("command", "entrypoint", "healthcheck")
    )
    url_passwords = (match for *_, value in variables for match in URL_PASSWORD.findall(value))
    other_texts = "\n".join((*commands, *url_passwords, *others))
    replaceable = {}
    for name, key, value in variables:
        if name not in routed or (key, value) not in passwords:
            continue
        is_in_other_service = any(
            other_value == value
            and other_key != key
            and other_service != name
            and (other_key, other_value) in passwords
            for other_service, other_key, other_value in variables
        )
        is_repeated = value in other_texts or is_in_other_service
        # One parameter sets this variable in all services, so they must agree on its value.
        has_other_values = any(
            other_key == key and other_value != value for _, other_key, other_value in variables
        )
        if not (is_repeated or has_other_values):
            replaceable[key] = value
    return replaceable


def _read_services(text: str) -> dict[str, Mapping[str, Any]]:
    try:
        documents = parse("", text, is_compose=True)
    except ComposeError:  # the conversion reports it, with its line
        return {}
    sections = (document.values.get("services") for document in documents)
    return {
        name: service
        for section in sections
        if isinstance(section, Mapping)
        for name, service in section.items()
        if isinstance(service, Mapping)
    }


def _list_variables(service: Mapping[str, Any]) -> list[tuple[str, str]]:
    variables = service.get("environment")
    if isinstance(variables, list):
        assignments = [str(entry).partition("=") for entry in variables]
        variables = {key: value for key, _, value in assignments}
    if not isinstance(variables, Mapping):
        return []
    return [
        (str(key), str(value).replace("$$", "$"))
        for key, value in variables.items()
        if isinstance(value, str | int)
    ]
