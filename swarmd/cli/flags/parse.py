"""Parses flag values into API values: numbers, sizes, times, pairs, references.  Pure.

Error messages are Docker's, or Go's where Docker uses Go's parsers.  The long syntaxes are in
`ports` and `mounts`.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from ipaddress import ip_address

from swarmd.cli.format.tables import Json, utc_now
from swarmd.errors import InvalidArgumentError
from swarmd.lib import golang

#: Examples of what `moment` accepts, for help and error messages.
MOMENTS = 'such as "3h", "2d" or "2026-01-02T13:23"'

_UNSIGNED = re.compile(r"0[xX](_?[0-9a-fA-F])+|0[oO]?(_?[0-7])+|0[bB](_?[01])+|0|[1-9](_?[0-9])*")
#: Matches a quoted or a bare field.  The groups of a quoted one are its text and its closing quote.
_CSV_FIELD = re.compile(r'"((?:[^"]|"")*)("?)|[^",\n]*')
#: The engine replaces it with the host's address.
_HOST_GATEWAY = "host-gateway"
_ULIMITS = (
    *("core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc"),
    *("rss", "rtprio", "rttime", "sigpending", "stack"),
)
_ASSIGNMENT = re.compile(r"\w+=\w+(,\w+=\w+)*")


def unsigned(text: str, bits: int = 64) -> int:
    """Parse an unsigned number.  As in Go, 0x…, 0o…, 0… and 1_000 are accepted."""
    problem = f"strconv.ParseUint: parsing {golang.quoted(text)}: "
    value = _number(text)
    if value is None:
        raise InvalidArgumentError(f"{problem}invalid syntax")
    if value >= 2**bits:
        raise InvalidArgumentError(f"{problem}value out of range")
    return value


def integer(text: str, *, is_decimal: bool = False) -> int:
    """Parse a signed 64-bit number in the notation of `unsigned`.  With `is_decimal`, 010 is ten."""
    problem = f"strconv.ParseInt: parsing {golang.quoted(text)}: "
    digits = text[1:] if text.startswith(("+", "-")) else text
    if is_decimal:
        value = int(digits) if digits.isascii() and digits.isdecimal() else None
    else:
        value = _number(digits)
    if value is None:
        raise InvalidArgumentError(f"{problem}invalid syntax")
    value = -value if text.startswith("-") else value
    if not -(2**63) <= value < 2**63:
        raise InvalidArgumentError(f"{problem}value out of range")
    return value


def _number(text: str) -> int | None:
    """Parse a number without a sign in Go's notation, or return None if it is invalid."""
    if not _UNSIGNED.fullmatch(text):
        return None
    return int(text, 8 if re.fullmatch("0[0-7_]+", text) else 0)


def ratio(text: str) -> float:
    """Parse a decimal number."""
    try:
        return float(text)
    except ValueError as error:
        problem = f"strconv.ParseFloat: parsing {golang.quoted(text)}: invalid syntax"
        raise InvalidArgumentError(problem) from error


def duration(text: str) -> int:
    """Parse a Go duration ("1m30s") into nanoseconds."""
    return _read(golang.nanoseconds, text)


def positive_duration(text: str) -> int:
    """Parse a Go duration that must not be negative."""
    nanoseconds = duration(text)
    if nanoseconds < 0:
        raise InvalidArgumentError("duration cannot be negative")
    return nanoseconds


def memory(text: str) -> int:
    """Parse a size such as "64m", "1.5g" or "1024" into bytes.  Units are binary."""
    return _read(golang.size_bytes, text)


def nano_cpus(text: str) -> int:
    """Parse a number of cores, such as "0.5" or "1/2", into billionths of a core."""
    return _read(golang.nano_cpus, text)


def words(text: str) -> list[str]:
    """Split a command line into words."""
    return _read(golang.split_command, text)


def _read[T](reader: Callable[[str], T], text: str) -> T:
    try:
        return reader(text)
    except ValueError as error:
        raise InvalidArgumentError(str(error)) from error


def csv_fields(text: str) -> list[str]:
    """Split one line of CSV into fields.  A second line, which Docker silently drops, is refused."""
    text = text.strip("\r\n")
    fields: list[str] = []
    position = 0
    while text and position <= len(text):
        field = _CSV_FIELD.match(text, position)
        assert field is not None
        position = field.end() + 1
        next_char = text[position - 1 : position]
        quoted_text, closing_quote = field.groups()
        is_quoted = quoted_text is not None
        if next_char == "\n":
            raise InvalidArgumentError("the value has a line break: write all fields on one line")
        if next_char not in ("", ",") or (is_quoted and not closing_quote):
            problem = 'extraneous or missing " in quoted' if is_quoted else 'bare " in non-quoted'
            column = position - 1 if closing_quote else position
            raise InvalidArgumentError(f"parse error on line 1, column {column}: {problem}-field")
        fields.append(quoted_text.replace('""', '"') if is_quoted else field[0])
    return fields


def is_long_syntax(text: str) -> bool:
    """Whether the text has the form `key=value,…`, the long syntax of ports and networks."""
    return _ASSIGNMENT.search(text) is not None


def pair(field: str) -> tuple[str, str]:
    """Split a `key=value` field of a long syntax, and return the key in lower case."""
    key, equals, value = field.partition("=")
    if not equals or not key:
        raise InvalidArgumentError(f"invalid field '{field}' must be a key=value pair")
    return key.lower(), value


def key_values(given: Iterable[str]) -> dict[str, str]:
    """Turn `key=value` and `key` entries into a mapping.  The last entry of a key wins."""
    return {key: value for key, _, value in (text.partition("=") for text in given)}


def label(text: str) -> str:
    """Return `text` if it is a valid label."""
    if not text.partition("=")[0].strip():
        raise InvalidArgumentError(f"invalid label '{text}': empty name")
    return text


def env(text: str, environment: Mapping[str, str]) -> str:
    """Return `NAME=value`.  A bare `NAME` takes its value from `environment`, if that has one."""
    name, equals, _ = text.partition("=")
    if not name:
        raise InvalidArgumentError(f"invalid environment variable: {text}")
    if equals or name not in environment:
        return text
    return f"{name}={environment[name]}"


def env_file(text: str, name: str, environment: Mapping[str, str]) -> list[str]:
    """Parse an `--env-file`.  A bare name takes its value from `environment`, or is left out."""
    variables: list[str] = []
    for number, raw in enumerate(text.split("\n"), start=1):
        line = raw.lstrip()
        if not line or line.startswith("#"):
            continue
        key, equals, _ = line.partition("=")
        if not key or re.search(r"\s", key):
            # The message does not quote the line, since any part of it may be a password.
            problem = "the variable name contains whitespace" if key else "no variable name"
            raise InvalidArgumentError(
                f"invalid env file ({name}): line {number}: {problem}: write NAME=value"
            )
        if equals or key in environment:
            variables.append(env(line, environment))
    return variables


def ip(text: str) -> str:
    """Return the IP address in its normal form."""
    try:
        return str(ip_address(text.strip()))
    except ValueError as error:
        raise InvalidArgumentError(f"IP address is not correctly formatted: {text}") from error


def extra_host(text: str) -> str:
    """Normalize `host:ip` or `host=ip` to `host:ip`.  The address may be `host-gateway`."""
    uses_equals = "=" in text.partition(":")[0]
    host, separator, address = text.partition("=" if uses_equals else ":")
    if not separator or not host:
        raise InvalidArgumentError(f'bad format for add-host: "{text}"')
    address = address.removeprefix("[").removesuffix("]")
    try:
        if address != _HOST_GATEWAY:
            ip_address(address.strip())
    except ValueError as error:
        raise InvalidArgumentError(f'invalid IP address in add-host: "{address}"') from error
    return f"{host}:{address.strip()}"


def swarm_hosts(given: Sequence[str]) -> list[str]:
    """Convert `host:ip` entries to the API's `ip host`."""
    return [f"{address} {host}" for host, _, address in (text.partition(":") for text in given)]


def placement_preference(text: str) -> Json:
    """Parse `spread=<label>`."""
    strategy, equals, descriptor = text.partition("=")
    if not equals or not strategy:
        problem = 'placement preference must be of the format "<strategy>=<arg>"'
        raise InvalidArgumentError(problem)
    if strategy != "spread":
        problem = f"unsupported placement preference {strategy} (only spread is supported)"
        raise InvalidArgumentError(problem)
    return {"Spread": {"SpreadDescriptor": descriptor}}


def generic_resource(text: str) -> Json:
    """Parse `KIND=COUNT`.  Named resources cannot be requested."""
    kind, equals, count = text.partition("=")
    if not equals or not kind:
        raise InvalidArgumentError(
            f"invalid generic-resource format `{text}` expected `name=value`"
        )
    try:
        return {"DiscreteResourceSpec": {"Kind": kind, "Value": int(count)}}
    except ValueError as error:
        problem = f"invalid generic-resource request `{text}`, Named Generic Resources is not "
        raise InvalidArgumentError(f"{problem}supported for service create or update") from error


def ulimit(text: str) -> Json:
    """Parse `name=soft[:hard]`."""
    name, equals, limits = text.partition("=")
    if not equals:
        raise InvalidArgumentError(f"invalid ulimit argument: {text}")
    if name.lower() not in _ULIMITS:
        raise InvalidArgumentError(f"invalid ulimit type: {name}")
    soft, colon, hard = limits.partition(":")
    if ":" in hard:
        raise InvalidArgumentError(
            f"too many limit value arguments - {limits}, can only have up to two, `soft[:hard]`"
        )
    hard_limit = integer(hard if colon else soft, is_decimal=True)
    soft_limit = integer(soft, is_decimal=True)
    if hard_limit != -1 and (soft_limit == -1 or soft_limit > hard_limit):
        given = (
            f"soft: -1 (unlimited), hard: {hard_limit}"
            if soft_limit == -1
            else f"{soft_limit} > {hard_limit}"
        )
        problem = f"ulimit soft limit must be less than or equal to hard limit: {given}"
        raise InvalidArgumentError(problem)
    return {"Name": name, "Hard": hard_limit, "Soft": soft_limit}


def credential_spec(text: str) -> Json:
    """Parse `config://…`, `file://…` or `registry://…`.  An empty text gives an empty spec."""
    for scheme, key in (("config", "Config"), ("file", "File"), ("registry", "Registry")):
        if text.startswith(f"{scheme}://"):
            return {key: text.removeprefix(f"{scheme}://")}
    if text:
        raise InvalidArgumentError(
            'invalid credential spec: value must be prefixed with "config://", "file://", or '
            '"registry://"'
        )
    return {}


def moment(flag: str, text: str) -> str:
    """Convert a Unix time, an RFC 3339 time or an age such as "1d12h" to a Unix time for the API."""
    if not text or re.fullmatch(r"[0-9]+(\.[0-9]{1,9})?", text):
        return text
    in_hours = re.sub(r"^([0-9]{1,5}(\.[0-9]+)?)d", lambda days: f"{float(days[1]) * 24:f}h", text)
    try:
        at_ns = golang.moment_ns(in_hours, round(utc_now() * 1e9))
    except ValueError as error:
        raise InvalidArgumentError(f"invalid --{flag} {text}: use a time {MOMENTS}") from error
    seconds, nanoseconds = divmod(max(at_ns, 0), 10**9)
    return f"{seconds}.{nanoseconds:09}"
