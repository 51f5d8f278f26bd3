"""The type of a row in the table of settings, and the types of the settings' values."""

import contextlib
import functools
import ipaddress
import re
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import DURATION_PATTERN, duration_text, nanoseconds, split_command

#: The number of managers is limited, because each write waits for a majority of them.
MOST_MANAGERS = 15
#: The shortest grace period, which keeps a manager from being replaced during a restart.
LEAST_MANAGER_GRACE = nanoseconds("10s")
_LAST_PORT = 65535
_PERCENT = 100
_MAX_NAMED_PORTS = 64
_NAMED_PORT = r"([a-z0-9][a-z0-9-]{0,61}):([1-9][0-9]{0,4})(?:/(tcp|udp|sctp))?"
_SHARE_DIGITS = 9
_PERIODS = {"": "last", "h": "hourly", "d": "daily", "w": "weekly", "m": "monthly", "y": "yearly"}
_SHELL_WORDS = frozenset(("|", "||", "&&", ">", "<", ">>", "2>&1"))
_HOST = r"(?:\w[\w.-]*|\[[0-9a-fA-F:]+\])"
_LOCATION = re.compile(
    rf"/+[^/].*|s3:(?:https?://)?{_HOST}(?::\d+)?/[^/@][^@]*"
    rf"|sftp:(?:\w[\w.-]*@)?{_HOST}:[^@]+|sftp://(?:\w[\w.-]*@)?{_HOST}(?::\d+)?/[^@]+"
)


class ValueType(NamedTuple):
    """How a setting's text is read, and how its flag takes it."""

    #: converts (label, non-empty text) to a value, or raises InvalidArgumentError with the remedy
    parse: Callable[[str, str], Any]
    flag: Literal["text", "switch", "uint", "duration", "list"] = "text"
    #: the separator between the values of a repeated flag
    separator: str = ""
    #: a regular expression that every valid text matches; editors use it, so it must work in
    #: JavaScript
    pattern: str = ""


class Setting(NamedTuple):
    """One `swarmd.*` label."""

    label: str
    type: ValueType
    #: the help text of the flag, and the setting's line in docs/reference/settings.md
    help: str
    #: the text that applies if the label is absent
    default: str = ""
    #: the kind of object that carries the label
    of: Literal["service", "container", "node", "swarm"] = "service"
    has_flag: bool = True

    def parse(self, text: str) -> Any:
        """Parse a text.  Raises InvalidArgumentError.

        The value is cached, so all callers share it.
        """
        return _parse_cached(self.type.parse, self.label, text)

    @property
    def flag(self) -> str:
        """The setting's flag, such as `--min-running` for `swarmd.min-running`."""
        return "--" + self.label.partition(".")[2]

    @property
    def is_duration(self) -> bool:
        """Whether its type or its default says that the value is a duration."""
        has_unit = self.default[:-1].isdecimal() and self.default[-1] in "smh"
        return has_unit or self.type.pattern == DURATION_PATTERN


@functools.lru_cache(maxsize=1024)
def _parse_cached(parse: Callable[[str, str], Any], label: str, text: str) -> Any:
    return parse(label, text)


def _invalid_value(label: str, text: str, advice: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"label {label}={text}: write {advice}")


def one_of(*words: str) -> ValueType:
    """Return a type whose value is one of these words."""

    def parse(label: str, text: str) -> str:
        if text not in words:
            raise _invalid_value(label, text, f"{', '.join(words[:-1])} or {words[-1]}")
        return text

    return ValueType(parse, pattern="|".join(words))


def number(pattern: str, advice: str, flag: Literal["text", "uint"] = "text") -> ValueType:
    """Return a type for a whole number or a percentage whose text matches `pattern`."""

    def parse(label: str, text: str) -> int:
        if not re.fullmatch(pattern, text):
            raise _invalid_value(label, text, advice)
        return int(text.removesuffix("%"))

    return ValueType(parse, flag, pattern=pattern)


def _parse_duration(label: str, text: str) -> int:
    try:
        duration = nanoseconds(text)
    except ValueError as error:
        raise InvalidArgumentError(f"label {label}: {error}; write it as 90s or 1h30m") from error
    if duration <= 0:
        raise InvalidArgumentError(
            f"label {label}: {text} is not a positive duration; omit the label instead"
        )
    return duration


def _parse_share(label: str, text: str) -> tuple[int, bool]:
    digits = text.removesuffix("%")
    if not (digits.isascii() and digits.isdecimal() and len(digits) <= _SHARE_DIGITS):
        raise InvalidArgumentError(f"label {label}: {text} is neither a count nor a percentage")
    is_percentage = text.endswith("%")
    if is_percentage and int(digits) > _PERCENT:
        raise InvalidArgumentError(f"label {label}: {text} is more than 100%")
    return int(digits), is_percentage


def _parse_named_ports(label: str, text: str) -> tuple[tuple[str, str, int], ...]:
    entries = text.replace(",", " ").split() or [""]
    ports = []
    for entry in entries:
        match = re.fullmatch(_NAMED_PORT, entry)
        if match is None or int(match[2]) > _LAST_PORT or len(entries) > _MAX_NAMED_PORTS:
            form = (
                f"up to {_MAX_NAMED_PORTS} of name:PORT in lower case, such as http:80,dns:53/udp"
            )
            raise _invalid_value(label, text, form)
        name, port, protocol = match.groups()
        ports.append((name, protocol or "tcp", int(port)))
    return tuple(ports)


def _parse_port_map(label: str, text: str) -> tuple[tuple[str, int, int], ...]:
    invalid = _invalid_value(
        label, text, "PORT:TARGET once for each port, such as 80:8080,53:5353/udp"
    )
    targets: dict[tuple[str, int], int] = {}
    for entry in text.replace(",", " ").split() or [""]:
        match = re.fullmatch("([1-9][0-9]{0,4}):([1-9][0-9]{0,4})(?:/(tcp|udp))?", entry)
        if match is None:
            raise invalid
        protocol = match[3] or "tcp"
        port = int(match[1])
        target = int(match[2])
        first_target = targets.setdefault((protocol, port), target)
        if max(port, target) > _LAST_PORT or target != first_target:
            raise invalid
    return tuple((protocol, port, target) for (protocol, port), target in targets.items())


def _parse_manager_count(_label: str, text: str) -> int:
    if not re.fullmatch("[0-9]{1,4}", text) or int(text) > MOST_MANAGERS:
        raise InvalidArgumentError(
            f"{text[:20]} managers cannot be kept: 3 or 5 fit most swarms, the maximum is "
            f"{MOST_MANAGERS}, and 0 turns automatic replacement off"
        )
    return int(text)


def _parse_manager_grace(label: str, text: str) -> int:
    grace = _parse_duration(label, text)
    if grace < LEAST_MANAGER_GRACE:
        raise InvalidArgumentError(
            f"a manager that restarts would be replaced after {text}: give it "
            f"{duration_text(LEAST_MANAGER_GRACE)} at least"
        )
    return grace


def _parse_retention(label: str, text: str) -> dict[str, int]:
    counts: dict[str, int] = {}
    for entry in text.replace(",", " ").split() or [""]:
        match = re.fullmatch("([1-9][0-9]{0,4})([hdwmy]?)", entry)
        if match is None or _PERIODS[match[2]] in counts:
            raise _invalid_value(
                label, text, "how many to keep of each period h, d, w, m, y, as in 7d,4w"
            )
        counts[_PERIODS[match[2]]] = int(match[1])
    return counts


def _parse_command(label: str, text: str) -> tuple[str, ...]:
    try:
        words = split_command(text)
    except ValueError as error:
        raise InvalidArgumentError(f"label {label}: {error}; close the quote") from error
    if not words or "\0" in text or not _SHELL_WORDS.isdisjoint(words):
        raise InvalidArgumentError(
            f"label {label}: write a program and its arguments. No shell reads them: for a pipe, "
            "write sh -c '…'"
        )
    return tuple(words)


def _parse_location(label: str, text: str) -> str:
    """Check a repository's location.  The error omits the text, which may hold a password."""
    if not _LOCATION.fullmatch(text) or not text.isprintable():
        raise InvalidArgumentError(
            f"{label}: write /DIRECTORY, sftp:USER@HOST:/DIRECTORY or s3:https://HOST/BUCKET. "
            "Credentials belong into the secret"
        )
    return text.rstrip("/")


def _parse_host_address(label: str, text: str) -> str:
    with contextlib.suppress(ValueError):
        address = ipaddress.IPv4Address(text)
        is_local = address.is_loopback or address.is_link_local or address.is_unspecified
        if not (is_local or address.is_multicast or address.is_reserved):
            return text
    raise InvalidArgumentError(f"label {label}: write one IPv4 address, such as 192.0.2.10")


def _parse_listen_address(label: str, text: str) -> tuple[str, int]:
    match = re.fullmatch(r"([0-9.]*|\[[0-9a-fA-F:.]+\]):([1-9][0-9]{0,4})", text)
    invalid = _invalid_value(label, text, ":PORT for all addresses of each manager, or IP:PORT")
    if match is None or int(match[2]) > _LAST_PORT:
        raise invalid
    try:
        host = str(ipaddress.ip_address(match[1].strip("[]"))) if match[1] else ""
        return host, int(match[2])
    except ValueError:
        raise invalid from None


def _parse_host_names(label: str, text: str) -> tuple[str, ...]:
    names = tuple(text.replace(",", " ").split())
    if not all(re.fullmatch(r"(\*\.)?[A-Za-z0-9:][A-Za-z0-9_.:-]{0,252}", name) for name in names):
        raise _invalid_value(label, text, "host names in ASCII, or addresses")
    return names


_YES_OR_NO = one_of("yes", "no")
YES_NO = ValueType(
    lambda label, text: _YES_OR_NO.parse(label, text) == "yes", "switch", pattern=_YES_OR_NO.pattern
)
_BOOLEANS = {"true": "yes", "false": "no"}
#: Also accepts true and false.  Use it only for a label whose text no code compares with "yes".
YES_NO_OR_BOOLEAN = ValueType(
    lambda label, text: YES_NO.parse(label, _BOOLEANS.get(text.lower(), text)),
    "switch",
    pattern="yes|no|true|false",
)
#: The value is in nanoseconds.
DURATION = ValueType(_parse_duration, pattern=DURATION_PATTERN)
#: The value is (number, whether it is a percentage).
SHARE = ValueType(_parse_share, pattern="[0-9]+%?")
#: The value has (protocol, port, target port) for each mapping.
PORT_PAIRS = ValueType(_parse_port_map, "list", ",")
#: The value has (name, protocol, port) for each port.
PORT_NAMES = ValueType(_parse_named_ports, "list", ",")
MANAGER_COUNT = ValueType(_parse_manager_count, "uint")
GRACE = ValueType(_parse_manager_grace, "duration", pattern=DURATION_PATTERN)
#: The value maps restic's name of a period to the number of such periods that keep a backup.
KEEP = ValueType(_parse_retention)
#: The value is the command's words.
COMMAND = ValueType(_parse_command)
#: The value is the location of restic's repositories.
LOCATION = ValueType(_parse_location)
#: The value is (host, port), with an empty host for all addresses.
LISTEN_ADDRESS = ValueType(_parse_listen_address)
HOST_ADDRESS = ValueType(_parse_host_address)
HOST_NAMES = ValueType(_parse_host_names, "list", ",")
#: This type and the three after it accept any text.  The modules that read such a setting check it,
#: because they need the rest of the spec.
TEXT = ValueType(lambda _label, text: text)
COUNT = TEXT._replace(flag="uint")
COMMA_LIST = TEXT._replace(flag="list", separator=",")
SEMICOLON_LIST = TEXT._replace(flag="list", separator=";")
