"""What a row in the table of settings is, and the types of their values."""

import contextlib
import functools
import ipaddress
import re
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import DURATION_PATTERN, duration_text, nanoseconds, split_command

#: Each write waits for more than half of them.
MOST_MANAGERS = 15
#: A manager must not be replaced because it restarts.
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

    #: (label, text that is not empty) → value.  Raises InvalidArgumentError, which names the remedy.
    parse: Callable[[str, str], Any]
    flag: Literal["text", "switch", "uint", "duration", "list"] = "text"
    #: stands between the values of a repeated flag
    separator: str = ""
    #: Every valid text matches it.  Editors use it too, so JavaScript must understand it.
    pattern: str = ""


class Setting(NamedTuple):
    """One `swarmd.*` label."""

    label: str
    type: ValueType
    #: of its flag, and its line in docs/reference/settings.md
    help: str
    #: the text that applies if the label is absent
    default: str = ""
    #: the feature level that managers need before it may be turned on; 0 = none
    level: int = 0
    of: Literal["service", "container", "node", "swarm"] = "service"
    has_flag: bool = True

    def parse(self, text: str) -> Any:
        """Return the value of a text, which all readers share.  Raises InvalidArgumentError."""
        return _parse_cached(self.type.parse, self.label, text)

    @property
    def flag(self) -> str:
        """`--min-running`, for `swarmd.min-running`."""
        return "--" + self.label.partition(".")[2]

    @property
    def is_duration(self) -> bool:
        """Whether its type or its default says that the value is a duration."""
        has_unit = self.default[:-1].isdecimal() and self.default[-1] in "smh"
        return has_unit or self.type.pattern == DURATION_PATTERN


@functools.lru_cache(maxsize=1024)
def _parse_cached(parse: Callable[[str, str], Any], label: str, text: str) -> Any:
    return parse(label, text)


def _refusal(label: str, text: str, advice: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"label {label}={text}: write {advice}")


def one_of(*words: str) -> ValueType:
    """One of these words."""

    def parse(label: str, text: str) -> str:
        if text not in words:
            raise _refusal(label, text, f"{', '.join(words[:-1])} or {words[-1]}")
        return text

    return ValueType(parse, pattern="|".join(words))


def number(pattern: str, advice: str, flag: Literal["text", "uint"] = "text") -> ValueType:
    """A whole number, or a percentage, whose text matches `pattern`."""

    def parse(label: str, text: str) -> int:
        if not re.fullmatch(pattern, text):
            raise _refusal(label, text, advice)
        return int(text.removesuffix("%"))

    return ValueType(parse, flag, pattern=pattern)


def _duration(label: str, text: str) -> int:
    try:
        found = nanoseconds(text)
    except ValueError as error:
        raise InvalidArgumentError(f"label {label}: {error}; write it as 90s or 1h30m") from error
    if found <= 0:
        raise InvalidArgumentError(
            f"label {label}: {text} is not a positive duration; omit the label instead"
        )
    return found


def _share(label: str, text: str) -> tuple[int, bool]:
    digits = text.removesuffix("%")
    if not (digits.isascii() and digits.isdecimal() and len(digits) <= _SHARE_DIGITS):
        raise InvalidArgumentError(f"label {label}: {text} is neither a count nor a percentage")
    if digits != text and int(digits) > _PERCENT:
        raise InvalidArgumentError(f"label {label}: {text} is more than 100%")
    return int(digits), digits != text


def _named_ports(label: str, text: str) -> tuple[tuple[str, str, int], ...]:
    entries = text.replace(",", " ").split() or [""]
    ports = []
    for entry in entries:
        match = re.fullmatch(_NAMED_PORT, entry)
        if match is None or int(match[2]) > _LAST_PORT or len(entries) > _MAX_NAMED_PORTS:
            form = (
                f"up to {_MAX_NAMED_PORTS} of name:PORT in lower case, such as http:80,dns:53/udp"
            )
            raise _refusal(label, text, form)
        ports.append((match[1], match[3] or "tcp", int(match[2])))
    return tuple(ports)


def _port_map(label: str, text: str) -> tuple[tuple[str, int, int], ...]:
    refusal = _refusal(label, text, "PORT:TARGET once for each port, such as 80:8080,53:5353/udp")
    found: dict[tuple[str, int], int] = {}
    for entry in text.replace(",", " ").split() or [""]:
        match = re.fullmatch("([1-9][0-9]{0,4}):([1-9][0-9]{0,4})(?:/(tcp|udp))?", entry)
        if match is None:
            raise refusal
        protocol = match[3] or "tcp"
        port = int(match[1])
        target = int(match[2])
        if max(port, target) > _LAST_PORT or found.setdefault((protocol, port), target) != target:
            raise refusal
    return tuple((*key, target) for key, target in found.items())


def _manager_count(_label: str, text: str) -> int:
    if not re.fullmatch("[0-9]{1,4}", text) or int(text) > MOST_MANAGERS:
        raise InvalidArgumentError(
            f"{text[:20]} managers cannot be kept: 3 or 5 fit most swarms, the maximum is "
            f"{MOST_MANAGERS}, and 0 turns automatic replacement off"
        )
    return int(text)


def _manager_grace(label: str, text: str) -> int:
    grace = _duration(label, text)
    if grace < LEAST_MANAGER_GRACE:
        raise InvalidArgumentError(
            f"a manager that restarts would be replaced after {text}: give it "
            f"{duration_text(LEAST_MANAGER_GRACE)} at least"
        )
    return grace


def _keep(label: str, text: str) -> dict[str, int]:
    found: dict[str, int] = {}
    for entry in text.replace(",", " ").split() or [""]:
        match = re.fullmatch("([1-9][0-9]{0,4})([hdwmy]?)", entry)
        if match is None or _PERIODS[match[2]] in found:
            raise _refusal(
                label, text, "how many to keep of each period h, d, w, m, y, as in 7d,4w"
            )
        found[_PERIODS[match[2]]] = int(match[1])
    return found


def _command(label: str, text: str) -> tuple[str, ...]:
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


def _location(label: str, text: str) -> str:
    """The text is not quoted, because it may have a password."""
    if not _LOCATION.fullmatch(text) or not text.isprintable():
        raise InvalidArgumentError(
            f"{label}: write /DIRECTORY, sftp:USER@HOST:/DIRECTORY or s3:https://HOST/BUCKET. "
            "Credentials belong into the secret"
        )
    return text.rstrip("/")


def _host_address(label: str, text: str) -> str:
    with contextlib.suppress(ValueError):
        address = ipaddress.IPv4Address(text)
        is_local = address.is_loopback or address.is_link_local or address.is_unspecified
        if not (is_local or address.is_multicast or address.is_reserved):
            return text
    raise InvalidArgumentError(f"label {label}: write one IPv4 address, such as 192.0.2.10")


def _listen_address(label: str, text: str) -> tuple[str, int]:
    found = re.fullmatch(r"([0-9.]*|\[[0-9a-fA-F:.]+\]):([1-9][0-9]{0,4})", text)
    refusal = _refusal(label, text, ":PORT for all addresses of each manager, or IP:PORT")
    if found is None or int(found[2]) > _LAST_PORT:
        raise refusal
    from ipaddress import ip_address  # noqa: PLC0415 - slow to import

    try:
        return found[1] and str(ip_address(found[1].strip("[]"))), int(found[2])
    except ValueError:
        raise refusal from None


def _host_names(label: str, text: str) -> tuple[str, ...]:
    names = tuple(text.replace(",", " ").split())
    if not all(re.fullmatch(r"(\*\.)?[A-Za-z0-9:][A-Za-z0-9_.:-]{0,252}", name) for name in names):
        raise _refusal(label, text, "host names in ASCII, or addresses")
    return names


_YES_OR_NO = one_of("yes", "no")
YES_NO = ValueType(
    lambda label, text: _YES_OR_NO.parse(label, text) == "yes", "switch", pattern=_YES_OR_NO.pattern
)
_BOOLEANS = {"true": "yes", "false": "no"}
#: Only for a label whose text no reader compares with "yes".
YES_NO_OR_BOOLEAN = ValueType(
    lambda label, text: YES_NO.parse(label, _BOOLEANS.get(text.lower(), text)),
    "switch",
    pattern="yes|no|true|false",
)
#: In nanoseconds.
DURATION = ValueType(_duration, pattern=DURATION_PATTERN)
#: (number, whether it is a percentage)
SHARE = ValueType(_share, pattern="[0-9]+%?")
#: (protocol, port, target port) of each mapping
PORT_PAIRS = ValueType(_port_map, "list", ",")
#: (name, protocol, port) of each
PORT_NAMES = ValueType(_named_ports, "list", ",")
MANAGER_COUNT = ValueType(_manager_count, "uint")
GRACE = ValueType(_manager_grace, "duration", pattern=DURATION_PATTERN)
#: restic's name of a period → how many of them keep a backup
KEEP = ValueType(_keep)
#: Its words.
COMMAND = ValueType(_command)
#: Of restic's repositories.
LOCATION = ValueType(_location)
#: (host, port); the host is empty for all addresses
LISTEN_ADDRESS = ValueType(_listen_address)
HOST_ADDRESS = ValueType(_host_address)
HOST_NAMES = ValueType(_host_names, "list", ",")
#: These are checked by the modules that read them, which need the rest of the spec.
TEXT = ValueType(lambda _label, text: text)
COUNT = TEXT._replace(flag="uint")
COMMA_LIST = TEXT._replace(flag="list", separator=",")
SEMICOLON_LIST = TEXT._replace(flag="list", separator=";")
