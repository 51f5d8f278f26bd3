"""`--publish`: `[[address:]published[-last]:]target[/protocol]`, and the long `target=…,…`.  Pure."""

from swarmd.cli.flags.parse import csv_fields, is_long_syntax
from swarmd.cli.format.tables import Json
from swarmd.errors import InvalidArgumentError
from swarmd.model.names import PROTOCOLS
from swarmd.model.networking.port_addresses import HOST_IP, normal_address, split_short

_MODES = ("ingress", "host")
_MAX_PORT = 65535


def ports(text: str) -> list[Json]:
    """Return the port configs of one `--publish`.  Each may still have a `HOST_IP` entry.

    Raises:
        InvalidArgumentError: the text has neither the short nor the long syntax.
    """
    if is_long_syntax(text):
        return [_parse_long(text)]
    address, rest = split_short(text)
    return [port | _host_ip(address) for port in _parse_short(rest)]


def _host_ip(text: str) -> Json:
    return {HOST_IP: address} if (address := normal_address(text)) else {}


def _parse_long(text: str) -> Json:
    port: Json = {}
    for field in csv_fields(text):
        key, equals, value = field.lower().partition("=")
        if not equals or not key:
            raise InvalidArgumentError(f"invalid field: {field}")
        match key:
            case "protocol":
                if value not in PROTOCOLS:
                    raise InvalidArgumentError(f"invalid protocol value '{value}'")
                port["Protocol"] = value
            case "mode":
                if value not in _MODES:
                    raise InvalidArgumentError(
                        f"invalid publish mode value ({value}): must be either 'ingress' or 'host'"
                    )
                port["PublishMode"] = value
            case "target" | "published":
                port[f"{key.capitalize()}Port"] = _parse_number(value, key)
            case "host_ip" | "host-ip":
                port |= _host_ip(value)
            case _:
                raise InvalidArgumentError(f"invalid field key: {key}")
    if not port.get("TargetPort"):
        raise InvalidArgumentError("missing mandatory field 'target'")
    return {"Protocol": "tcp", "PublishMode": "ingress", **port}


def _parse_number(text: str, name: str) -> int:
    problem = f"invalid {name} port ({text}): value must be an integer: "
    if not text.isdecimal():
        raise InvalidArgumentError(f"{problem}invalid syntax")
    if int(text) > _MAX_PORT:
        raise InvalidArgumentError(f"{problem}value out of range")
    return int(text)


def _parse_short(text: str) -> list[Json]:
    spec, _, protocol = text.partition("/")
    protocol = protocol.lower() or "tcp"
    if protocol not in PROTOCOLS:
        raise InvalidArgumentError(f"invalid proto: {protocol}")
    published, _, target = spec.rpartition(":")
    if not target:
        raise InvalidArgumentError(f"no port specified: {text}<empty>")
    targets = _parse_range(target, "containerPort")
    if not published:
        return [_build_port(protocol, number, 0) for number in targets]
    host_ports = _parse_range(published, "hostPort")
    if len(targets) == 1:
        return [_build_port(protocol, targets[0], number) for number in host_ports]
    if len(targets) != len(host_ports):
        raise InvalidArgumentError(
            f"invalid ranges specified for container and host Ports: {target} and {published}"
        )
    return [_build_port(protocol, *numbers) for numbers in zip(targets, host_ports, strict=True)]


def _parse_range(text: str, name: str) -> range:
    first, dash, last = text.partition("-")
    if not dash:
        last = first
    are_ports = all(number.isdecimal() and int(number) <= _MAX_PORT for number in (first, last))
    if not are_ports or int(last) < int(first):
        raise InvalidArgumentError(f"invalid {name}: {text}")
    return range(int(first), int(last) + 1)


def _build_port(protocol: str, target: int, published: int) -> Json:
    port: Json = {"Protocol": protocol, "TargetPort": target, "PublishMode": "ingress"}
    return {**port, "PublishedPort": published} if published else port
