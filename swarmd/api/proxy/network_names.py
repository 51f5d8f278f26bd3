"""Replaces bridge names with cluster network names in the engine's container data.

In the engine a cluster network is a bridge of another name and id.  Proxies choose a container's
address by the network's name, and people look for containers by it.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from swarmd.api.proxy.documents import Document, merged, read
from swarmd.api.read import Filters
from swarmd.model.ids import NetworkID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.networking.dataplane import NO_TASK, PlaneNetwork
from swarmd.model.networking.devices import engine_name, mac_of
from swarmd.model.networking.segments import engine_names
from swarmd.wire.container_networks import NOBODY
from swarmd.wire.standalone import OWN_SERVERS_LABEL

#: How many networks stay known after this node has left them, since their events may still come.
_MAX_REMEMBERED = 256
#: JSON that lacks this prefix names none of swarmd's bridges.
_BRIDGE_PREFIX = b'"' + engine_name(NetworkID("")).encode()


class Known(msgspec.Struct, frozen=True):
    """A cluster network's id, name and driver, as users see them."""

    id: str
    name: str
    driver: str


#: The cluster networks, by the engine's names of their bridges.
Bridges = Mapping[str, Known]


class KnownNetworks:
    """Maps this node's bridges to their cluster networks."""

    def __init__(self, here: Callable[[], Iterable[PlaneNetwork]]) -> None:
        self._local_networks = here
        self._bridges: Bridges = {}

    def bridges(self) -> Bridges:
        """The networks by bridge name, including some that were removed recently."""
        current = {
            name: Known(network.id, network.name, network.driver)
            for network in self._local_networks()
            for name in engine_names(network)
        }
        removed = [(name, known) for name, known in self._bridges.items() if name not in current]
        self._bridges = {**dict(removed[-_MAX_REMEMBERED:]), **current}
        return self._bridges

    def asked(self, filters: Filters) -> Filters:
        """Return the engine's filters, which add the bridge of each named cluster network."""
        requested = filters.get("network", ())
        bridges = self.bridges().items() if requested else ()
        extra_bridges = [
            bridge
            for bridge, network in bridges
            if network.name in requested or network.id in requested
        ]
        return {**filters, "network": (*requested, *extra_bridges)} if extra_bridges else filters

    def containers(self, listed: Sequence[msgspec.Raw]) -> Sequence[msgspec.Raw]:
        """Replace bridges with cluster networks in the engine's container documents."""
        bridges = self.bridges()
        return [
            _rename_in_container(_strip_own_settings(container, self._is_resolver), bridges)
            if _BRIDGE_PREFIX in bytes(container)
            else container
            for container in listed
        ]

    def _is_resolver(self, address: str) -> bool:
        """Whether the address is that of swarmd's DNS resolver in one of this node's networks."""
        return any(
            endpoint.task_id == NO_TASK and address in endpoint.addresses
            for network in self._local_networks()
            for endpoint in network.endpoints
        )

    def events(self, lines: bytes) -> bytes:
        """Replace bridges with cluster networks in complete lines of the engine's events."""
        if _BRIDGE_PREFIX not in lines:
            return lines
        bridges = self.bridges()
        return b"".join(_rename_in_event(line, bridges) for line in lines.splitlines(keepends=True))


def _strip_own_settings(container: msgspec.Raw, is_resolver: Callable[[str], bool]) -> Document:
    """A standalone container without the name servers and the MAC address that swarmd gave it.

    Tools that recreate a container would send them back as the user's own.
    """
    document = read(container, Document) or {}
    config = read(document.get("Config"), Document) or {}
    labels = read(config.get("Labels"), dict[str, str]) or {}
    if TASK_ID_LABEL in labels:
        return document
    host = read(document.get("HostConfig"), Document) or {}
    servers = read(host.get("Dns"), list[str])
    if servers and is_resolver(servers[0]):
        user_servers = servers[1:] if OWN_SERVERS_LABEL in labels else []
        document = merged(document, HostConfig=merged(host, Dns=user_servers))
    if mac := read(config.get("MacAddress"), str):
        settings = read(document.get("NetworkSettings"), Document) or {}
        endpoints = read(settings.get("Networks"), dict[str, Document]) or {}
        ipam_configs = (
            read(endpoint.get("IPAMConfig"), Document) or {} for endpoint in endpoints.values()
        )
        addresses = filter(None, (read(entry.get("IPv4Address"), str) for entry in ipam_configs))
        if any(mac == mac_of((address,)) for address in addresses):
            document = merged(document, Config=merged(config, MacAddress=""))
    return document


def _rename_in_container(document: Document, bridges: Bridges) -> msgspec.Raw:
    settings = read(document.get("NetworkSettings"), Document) or {}
    endpoints = read(settings.get("Networks"), dict[str, Document]) or {}
    if any(bridge in bridges for bridge in endpoints):
        shown = dict(
            _rename_endpoint(bridge, endpoint, bridges.get(bridge))
            for bridge, endpoint in endpoints.items()
        )
        document = merged(document, NetworkSettings=merged(settings, Networks=shown))
    host = read(document.get("HostConfig"), Document) or {}
    network = bridges.get(read(host.get("NetworkMode"), str) or "")
    if network is not None:
        document = merged(document, HostConfig=merged(host, NetworkMode=network.name))
    return msgspec.Raw(msgspec.json.encode(document))


def _rename_endpoint(
    bridge: str, endpoint: Document, network: Known | None
) -> tuple[str, Document]:
    """Return the network's name and a container's endpoint in it, with only the user's links."""
    if network is None:
        return bridge, endpoint
    links = read(endpoint.get("Links"), list[str])
    if links:
        user_links = [link for link in links if not link.startswith(f"{NOBODY}:")]
        endpoint = merged(endpoint, Links=user_links or None)
    return network.name, merged(endpoint, NetworkID=network.id)


def _rename_in_event(line: bytes, bridges: Bridges) -> bytes:
    document = read(line, Document) or {}
    actor = read(document.get("Actor"), Document) or {}
    attributes = read(actor.get("Attributes"), dict[str, str]) or {}
    network = bridges.get(attributes.get("name", ""))
    if network is None or read(document.get("Type"), str) != "network":
        return line
    shown = {**attributes, "name": network.name, "type": network.driver}
    actor = merged(actor, ID=network.id, Attributes=shown)
    return msgspec.json.encode(merged(document, Actor=actor)) + b"\n"
