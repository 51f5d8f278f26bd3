"""Converts `ports` from `[[address:]published[-last]:]target[-last][/protocol]` to long syntax.

The address may be a prefix (`model.networking.port_addresses`).  Without a published port, the
swarm chooses one.  `8000-8002:80` publishes three ports to one target, and two ranges are matched
pairwise.
"""

import re

from swarmd.compose.format import shapes
from swarmd.compose.format.json_schema import (
    INTEGER,
    STRING,
    accepts,
    describe,
    either,
    list_of,
)
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.errors import InvalidArgumentError
from swarmd.model.names import PROTOCOLS
from swarmd.model.networking.port_addresses import ALL_ADDRESSES, normal_address, split_short

_SHORT = re.compile(
    r"(?:(?P<published>\[[^\]]*\]|[^:]*):)?(?P<target>[^:/]*)(?:/(?P<protocol>[^/]*))?"
)
_RANGE = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?", re.ASCII)


@accepts(lambda: list_of(either(either(STRING, INTEGER), describe(_FIELDS))))
def ports(value: Json, at: Place) -> list[Json]:
    """Return all ports in long syntax, in the order in which they were written."""
    expanded: list[Json] = []
    for index, item in enumerate(shapes.listed(value, at)):
        place = at / index
        if isinstance(item, dict):
            expanded.extend(_read_long_syntax(item, place))
        elif isinstance(item, bool) or not isinstance(item, str | int):
            raise place.mismatch("must be a number, string or mapping")
        else:
            address, rest = split_short(str(item))
            host_ip = _host_ip(address, place)
            address_field = {"host_ip": host_ip} if host_ip else {}
            expanded.extend(port | address_field for port in _expand_short_syntax(rest, place))
    return expanded


def _expand_short_syntax(spec: str, at: Place) -> list[dict[str, Json]]:
    match = _SHORT.fullmatch(spec)
    if match is None:
        raise at.refusal(f"invalid port: {spec}")
    published = match["published"]
    protocol = (match["protocol"] or "tcp").lower()
    if protocol not in PROTOCOLS:
        raise at.refusal(f"invalid proto: {protocol}")
    if not match["target"]:
        raise at.refusal(f"no port specified: {spec}<empty>")
    first, last = _parse_range(match["target"], at, "containerPort")
    targets = range(first, last + 1)
    at.spend(len(targets) - 1)
    if not published or not published.strip("0"):
        return [_make_port(target, 0, protocol) for target in targets]
    if len(targets) == 1:
        return [_make_port(targets[0], port, protocol) for port in _list_published(published, at)]
    first, last = _parse_range(published, at, "hostPort")
    published_ports = range(first, last + 1)
    if len(targets) != len(published_ports):
        raise at.refusal(
            "invalid ranges specified for container and host Ports: "
            f"{match['target']} and {published}"
        )
    return [_make_port(*pair, protocol) for pair in zip(targets, published_ports, strict=True)]


def _list_published(published: str, at: Place) -> range:
    """Return the published ports that all lead to one target."""
    first, last = _parse_range(published, at, "hostPort")
    at.spend(last - first)
    if first < last and at.is_compose:
        why = f"all of {published} are published, and not one of them"
        at.note(Severity.DIFFERENT, why, has_remedy=False)
    return range(first, last + 1)


def _parse_range(text: str, at: Place, what: str) -> tuple[int, int]:
    match = _RANGE.fullmatch(text)
    if match is not None:
        first = int(match[1])
        last = int(match[2]) if match[2] else first
        if 0 < first <= last <= 65535:
            return first, last
    raise at.refusal(f"invalid {what}: {text}")


def _make_port(target: int, published: int, protocol: str) -> dict[str, Json]:
    port: dict[str, Json] = {"mode": "ingress", "target": target}
    if published:
        port["published"] = published
    return {**port, "protocol": protocol}


def _number(value: Json, at: Place) -> int:
    """Read a port number, which may be a string because newer files quote published ports."""
    if isinstance(value, str) and re.fullmatch(r"[0-9]{1,5}", value):
        value = int(value)
    port = shapes.integer(value, at)
    if not 0 <= port <= 65535:
        raise at.refusal(f"invalid port: {port}")
    return port


def _published(value: Json, at: Place) -> int | str | None:
    """Read a published port.  Compose also accepts a range, or the empty value of a variable."""
    if at.is_compose and isinstance(value, str) and not value.isdecimal():
        return str(value) or None
    return _number(value, at)


def _target(value: Json, at: Place) -> int:
    port = _number(value, at)
    if port == 0:
        raise at.refusal("missing mandatory field 'target'")
    return port


def _protocol(value: Json, at: Place) -> Json:
    return _ONE_PROTOCOL(shapes.text(value, at).lower(), at)


def _mode(value: Json, at: Place) -> Json:
    return _ONE_MODE(shapes.text(value, at).lower(), at)


def _host_ip(value: Json, at: Place) -> str | None:
    """`0.0.0.0` is kept apart from no address, because only it opens a port that is limited."""
    text = shapes.text(value, at)
    try:
        return (normal_address(text) or ALL_ADDRESSES) if text else None
    except InvalidArgumentError as error:
        raise at.refusal(str(error)) from error


_ONE_MODE = shapes.one_of("ingress", "host")
_ONE_PROTOCOL = shapes.one_of(*PROTOCOLS)
_FIELDS: shapes.Shape = shapes.fields(
    {
        "mode": _mode,
        "target": _target,
        "published": _published,
        "protocol": _protocol,
        "name": shapes.text,
        "host_ip": _host_ip,
        "app_protocol": shapes.text,
    }
)


def _read_long_syntax(value: Json, at: Place) -> list[dict[str, Json]]:
    port = shapes.mapped(_FIELDS(value, at), at)
    if "target" not in port:
        raise at.refusal("missing mandatory field 'target'")
    if not at.is_compose:
        return [port]
    port = {"mode": "ingress", "protocol": "tcp"} | port
    if isinstance(published := port.get("published"), str):
        return [port | {"published": number} for number in _list_published(published, at)]
    return [port]
