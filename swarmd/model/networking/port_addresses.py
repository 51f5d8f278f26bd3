"""The addresses of a node on which a published port answers.

Docker's ports have no field for them, so they are in the service label `swarmd.publish-on`:
`127.0.0.1:5432,[::1]:5432,10.0.0.0/8:8000-8002/udp`.  `127.0.0.1::80` means the port to target 80
whose number the swarm chooses.  A port that the label does not name answers on all addresses.
A client may say that explicitly, as `0.0.0.0:5432`, but such an entry is not stored.
"""

import contextlib
import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from swarmd.errors import InvalidArgumentError
from swarmd.lib.memo import Memo
from swarmd.model.settings import PUBLISH_ON
lazy from swarmd.model.spec import PortConfig, ServiceSpec
lazy from swarmd.model.task import HostPort

#: Addresses and prefixes in normal form.  An empty tuple stands for all addresses.
type Addresses = tuple[str, ...]
#: A port as in Docker's API.  It may have one address under `HOST_IP`.
type _Json = Mapping[str, Any]
HOST_IP = "HostIP"
#: Stands for all addresses of both families.
ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - nothing is bound here
LOOPBACK = "127.0.0.1"

_SHORT_SYNTAX = re.compile(r"(.*):([^:\[\]]*:[^:\[\]]*)")
_ENTRY = re.compile(
    r"(?P<address>\[[^\]]+\]|[^:\[\]]+):(?P<target_mark>:?)"
    r"(?P<first>[1-9][0-9]{0,4})(?:-(?P<last>[1-9][0-9]{0,4}))?(?:/(?P<protocol>tcp|udp|sctp))?"
)
_LAST_PORT = 65535
#: The most addresses of one port.
_MAX_PORT_ADDRESSES = 32
#: The most pairs of an address and a port in one label.
_MAX_LABEL_ADDRESSES = 65536
#: If a service's stored label is invalid, all its ports get these addresses.
_FALLBACK_ADDRESSES = (LOOPBACK,)


class Key(NamedTuple):
    """How the label names a port: by its published number, or else by its target."""

    protocol: str
    is_target: bool
    number: int

    @classmethod
    def of(cls, protocol: str | None, published: int | None, target: int) -> Key:
        """Return the key of a port in a spec."""
        protocol = (protocol or "tcp").lower()
        if published:
            return cls(protocol, is_target=False, number=published)
        return cls(protocol, is_target=True, number=target)

    def __str__(self) -> str:
        return f"{'the port to ' if self.is_target else 'port '}{self.number}/{self.protocol}"


def split_short(text: str) -> tuple[str, str]:
    """Split a port's short syntax into its address, which may be empty, and the rest."""
    match = _SHORT_SYNTAX.fullmatch(text)
    return (match[1], match[2]) if match else ("", text)


def normal_address(text: str) -> str:
    """Return an address or prefix in normal form, or "" if it stands for all, like `0.0.0.0`.

    Raises InvalidArgumentError.
    """
    bare = re.sub(r"\A\[(.*)\](/[0-9]+)?\Z", r"\1\2", text)
    try:
        network = ipaddress.ip_network(bare or "::", strict=False)
    except ValueError:
        network = None
    if network is None or "%" in bare or getattr(network.network_address, "ipv4_mapped", None):
        raise InvalidArgumentError(
            f"invalid IP address: {text}: write an address or a prefix, such as 127.0.0.1, [::1] "
            "or 10.0.0.0/8"
        )
    if network.num_addresses > 1:
        return str(network)
    return "" if network.network_address.is_unspecified else str(network.network_address)


def bracketed(address: str) -> str:
    """Format an address or prefix to stand before a port, with brackets if it is IPv6."""
    return f"[{address}]" if ":" in address else address


def of_family(addresses: Iterable[str], *, is_ipv6: bool) -> list[str]:
    """Return the addresses of one family, with overlapping ones merged."""
    networks: list[Any] = [
        ipaddress.ip_network(address) for address in addresses if (":" in address) == is_ipv6
    ]
    merged = ipaddress.collapse_addresses(networks)
    return [
        str(network if network.num_addresses > 1 else network.network_address) for network in merged
    ]


def matches(addresses: Iterable[str], address: str) -> bool:
    """Whether `address` is one of the addresses, or lies in one of the prefixes."""
    parsed = ipaddress.ip_address(address)
    return any(parsed in ipaddress.ip_network(network) for network in addresses)


def on_host(addresses: Addresses, own: Iterable[str]) -> list[str]:
    """Return those of the addresses that a host with the addresses `own` can bind."""
    bindable = {address for address in own if matches(addresses, address)}
    # A host can bind any loopback address, although it lists only the first one.
    bindable |= {
        address
        for address in addresses
        if "/" not in address and ipaddress.ip_address(address).is_loopback
    }
    # A link-local address cannot be bound without a zone.
    return sorted(address for address in bindable if not address.startswith("fe80:"))


# ---- the label


@lru_cache(maxsize=16)
def _parse_label(label: str) -> Mapping[Key, Addresses]:
    """Return the addresses of each port that the label names.  Raises InvalidArgumentError."""
    addresses_by_port: dict[Key, set[str]] = {}
    count = 0
    for entry in label.replace(",", " ").split():
        address, keys = _parse_entry(entry)
        if not address:
            raise InvalidArgumentError(f"{entry} limits nothing: remove it")
        for key in keys:
            count += 1
            addresses_by_port.setdefault(key, set()).add(address)
            if count > _MAX_LABEL_ADDRESSES or len(addresses_by_port[key]) > _MAX_PORT_ADDRESSES:
                raise InvalidArgumentError(
                    f"a port may have {_MAX_PORT_ADDRESSES} addresses, and a service "
                    f"{_MAX_LABEL_ADDRESSES} in all: use prefixes"
                )
    return {key: tuple(sorted(addresses)) for key, addresses in addresses_by_port.items()}


def _parse_entry(entry: str) -> tuple[str, Iterator[Key]]:
    """Return the entry's address, which is empty for all addresses, and its ports."""
    if match := _ENTRY.fullmatch(entry):
        address = normal_address(match["address"])
        first = int(match["first"])
        last = int(match["last"] or first)
        if first <= last <= _LAST_PORT:
            protocol = match["protocol"] or "tcp"
            is_target = bool(match["target_mark"])
            return address, (Key(protocol, is_target, n) for n in range(first, last + 1))
    raise InvalidArgumentError(
        f"{entry} is not one address and a published port: write 127.0.0.1:5432 or "
        "[::1]:8000-8002/udp"
    )


def split_open_entries(label: str) -> tuple[str, set[Key]]:
    """Return the label without its entries for all addresses, and the ports that those name.

    An invalid entry stays in the label, for `check_addresses` to refuse.
    """
    limits: list[str] = []
    open_ports: set[Key] = set()
    count = 0
    for entry in label.replace(",", " ").split():
        try:
            address, keys = _parse_entry(entry)
        except InvalidArgumentError:
            limits.append(entry)
            continue
        if address or count > _MAX_LABEL_ADDRESSES:
            limits.append(entry)
        else:
            ports = set(keys)
            count += len(ports)
            open_ports |= ports
    return ",".join(limits), open_ports


def _look_up_addresses(labels: Mapping[str, str], keys: Iterable[Key]) -> dict[Key, Addresses]:
    try:
        addresses_by_port = _parse_label(labels.get(PUBLISH_ON, ""))
    except InvalidArgumentError:
        return dict.fromkeys(keys, _FALLBACK_ADDRESSES)
    return {key: addresses_by_port.get(key, ()) for key in keys}


def _format_entries(ports: Iterable[tuple[str, Key]]) -> Iterator[str]:
    """Yield the label's entries.  Consecutive ports of one address become a range."""
    pairs = set(ports)
    for address, key in sorted(pairs):
        is_start_of_range = (address, key._replace(number=key.number - 1)) not in pairs
        if is_start_of_range:
            last = key.number
            while (address, key._replace(number=last + 1)) in pairs:
                last += 1
            numbers = f"{key.number}-{last}" if last > key.number else last
            protocol = "" if key.protocol == "tcp" else f"/{key.protocol}"
            separator = "::" if key.is_target else ":"
            yield f"{bracketed(address)}{separator}{numbers}{protocol}"


def format_entry(address: str, key: Key) -> str:
    """Return the label's entry for one address of a port."""
    return "".join(_format_entries([(address, key)]))


# ---- for clients


def format_open_ports(keys: Iterable[Key]) -> str:
    """Return the entries which say that these ports are meant to answer on all addresses."""
    return ",".join(_format_entries((ALL_ADDRESSES, key) for key in keys))


def to_label(
    ports: Iterable[_Json], given: str = ""
) -> tuple[list[dict[str, Any]], dict[str, str]]:
    """Move the ports' addresses into the label.  A port with several addresses is listed once.

    Returns the ports, and the label if there is one.  `given` is a label that the user wrote.
    Raises InvalidArgumentError.
    """
    unique_ports: dict[object, dict[str, Any]] = {}
    limited: list[tuple[str, Key]] = []
    unlimited: set[Key] = set()
    for index, port in enumerate(ports):
        without_address = {name: value for name, value in port.items() if name != HOST_IP}
        if address := port.get(HOST_IP):
            limited.append((address, key_of(port)))
            identity = key_of(port), port["TargetPort"], port.get("PublishMode") or "ingress"
            unique_ports.setdefault(identity, without_address)
        else:
            unlimited.add(key_of(port))
            unique_ports[index] = without_address
    for address, key in limited:
        if key in unlimited:
            raise InvalidArgumentError(
                f"{key} is published on {address} and on all addresses: remove one of the two"
            )
    label = ",".join(filter(None, (given, *_format_entries(limited))))
    return list(unique_ports.values()), {PUBLISH_ON: label} if label else {}


def from_label(ports: Sequence[_Json], labels: Mapping[str, str]) -> list[dict[str, Any]]:
    """Reverse `to_label`: return the ports, each listed once for each of its addresses."""
    addresses_by_port = _look_up_addresses(labels, map(key_of, ports))
    return [
        {**port, HOST_IP: address} if address else dict(port)
        for port in ports
        for address in addresses_by_port[key_of(port)] or ("",)
    ]


def key_of(port: _Json) -> Key:
    """Return the key of a port in the format of Docker's API."""
    return Key.of(port.get("Protocol"), port.get("PublishedPort"), port.get("TargetPort", 0))


# ---- for the daemon


def port_addresses(spec: ServiceSpec, *, is_ingress: bool) -> dict[Key, Addresses]:
    """Return the addresses of each port that the spec publishes in one mode."""
    ports = (port for port in spec.ports if port.is_ingress == is_ingress)
    keys = [Key.of(port.protocol, port.published_port, port.target_port) for port in ports]
    return _look_up_addresses(spec.labels, keys)


def addresses_of(ports: Mapping[Key, Addresses], port: PortConfig | HostPort) -> Addresses | None:
    """Return a port's addresses, or None if the spec lacks the port.

    The swarm may have chosen the port's number since the label was written.
    """
    unnumbered = ports.get(Key.of(port.protocol, 0, port.target_port))
    return ports.get(Key.of(port.protocol, port.published_port, port.target_port), unnumbered)


@Memo
def host_bindings(spec: ServiceSpec) -> Mapping[Key, Addresses]:
    """Return the ports of mode host that have addresses.

    The engine binds them for the life of a container.
    """
    if PUBLISH_ON not in spec.labels:
        return {}
    return {
        key: addresses
        for key, addresses in port_addresses(spec, is_ingress=False).items()
        if addresses
    }


def check_addresses(spec: ServiceSpec, stored: ServiceSpec | None) -> None:
    """Raise InvalidArgumentError if a new label is invalid, or names a port that the spec lacks.

    An unchanged label is not checked, because Docker's command keeps it when it removes a port.
    """
    if stored and stored.labels.get(PUBLISH_ON) == spec.labels.get(PUBLISH_ON):
        return
    try:
        addresses_by_port = _parse_label(spec.labels.get(PUBLISH_ON, ""))
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f"label {PUBLISH_ON}: {error}") from error
    if addresses_by_port and (unknown := addresses_by_port.keys() - map_addresses(spec).keys()):
        raise InvalidArgumentError(
            f"label {PUBLISH_ON} names {min(unknown)}, which the service does not publish: give "
            "the published port, not the target"
        )


def find_omitted_addresses(old: ServiceSpec, new: ServiceSpec) -> dict[Key, Addresses]:
    """Return the addresses that `old` has for those ports of `new` that have none.

    A port with a new number gets the addresses of its target, if all ports to that were limited.
    """
    if PUBLISH_ON not in old.labels:
        return {}
    before = map_addresses(old)
    before_by_target = _group_by_target(old)
    omitted: dict[Key, Addresses] = {}
    for target, ports in _group_by_target(new).items():
        siblings = list(before_by_target.get(target, {}).values())
        of_target = siblings[0] if siblings and all(siblings) else ()
        for key, addresses in ports.items():
            if not addresses and (former := before.get(key, of_target)):
                omitted[key] = former
    return omitted


def with_addresses(spec: ServiceSpec, limits: Mapping[Key, Addresses], former_label: str) -> str:
    """Return the spec's label with these addresses.  It is `former_label` if that means the same."""
    ports = map_addresses(spec) | dict(limits)
    limited = {key: addresses for key, addresses in ports.items() if addresses}
    with contextlib.suppress(InvalidArgumentError):
        if _parse_label(former_label) == limited:
            return former_label
    return ",".join(_format_entries((address, key) for key in limited for address in limited[key]))


def opened(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Return a warning if an update opens a port that was limited to some addresses."""
    omitted = find_omitted_addresses(old, new)
    if not omitted:
        return []
    key = min(omitted)
    addresses = ", ".join(omitted[key])
    return [f"{key} was published only on {addresses}, and is now open on all addresses"]


def _group_by_target(spec: ServiceSpec) -> dict[tuple[str, int], dict[Key, Addresses]]:
    addresses_by_port = map_addresses(spec)
    ports_by_target: dict[tuple[str, int], dict[Key, Addresses]] = {}
    for port in spec.ports:
        key = Key.of(port.protocol, port.published_port, port.target_port)
        target_ports = ports_by_target.setdefault((key.protocol, port.target_port), {})
        target_ports[key] = addresses_by_port[key]
    return ports_by_target


def map_addresses(spec: ServiceSpec) -> dict[Key, Addresses]:
    """Return the addresses of each port that the spec publishes."""
    return port_addresses(spec, is_ingress=True) | port_addresses(spec, is_ingress=False)
