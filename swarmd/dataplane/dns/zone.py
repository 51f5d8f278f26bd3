"""Resolves names of services and tasks within the networks of the querying container.

The engine's own resolver in each container, 127.0.0.11, asks the node's resolver from inside the
container's network namespace, so the source address identifies the task.  A name is looked up in
that task's networks, in their order.  The ingress network has no names, because it connects
services that users keep apart.

A stack's own services come first: if several stacks have a service `db`, a task in one of them
resolves `db` to that stack's service.  Other names that services share resolve to all of them.

Each name may have the network's name as a suffix, as in `db.backend`.

A `Zone` has all names of this node's networks.  It is built from the *plane* (`DataPlane`), the
network configuration that the leader sends to this node.
"""

import ipaddress
import re
from collections.abc import Iterator, Mapping

import msgspec

from swarmd.dataplane.dns.names import NetworkNames
from swarmd.dataplane.dns.packets import NOERROR, NOTHING, REFUSED, Answer
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_diff import (
    TasksHere,
    changed_memberships,
    has_same_networks,
    tasks_here,
)

#: The domain for reverse lookups of IPv4 addresses (RFC 1035, §3.5).
_REVERSE = ".in-addr.arpa"
_REVERSE6 = re.compile(r"((?:[0-9a-f]\.){32})ip6\.arpa")
#: Matches the name in an SRV query, such as `_http._tcp.web`.
_SRV_NAME = re.compile(r"_([^.]+)\._([a-z]+)\.(.+)")


class Asker(msgspec.Struct, frozen=True):
    """A task of this node as a DNS client, with the networks in which it resolves names."""

    task_id: TaskID
    networks: tuple[NetworkID, ...]
    #: the task's stack, or empty
    stack: str = ""
    #: Whether the task has a network that leads out of the cluster.
    is_outward: bool = True


class Zone(msgspec.Struct, frozen=True):
    """All names in one node's networks, and the tasks that may query them."""

    #: The tasks of this node, by address.
    askers: Mapping[str, Asker]
    networks: Mapping[NetworkID, NetworkNames]


NO_ZONE = Zone({}, {})


class Found(msgspec.Struct, frozen=True):
    """The result of a lookup.

    Unknown names are REFUSED, so that the container's next server is asked.
    """

    rcode: int
    #: The answer has no addresses if the name belongs to a service without tasks.
    answer: Answer = NOTHING


class Zones:
    """Updates the zone for each new data plane.  A zone is valid until the next is made."""

    def __init__(self) -> None:
        self._plane = DataPlane()
        self._local_endpoints: TasksHere = {}
        self._zone = NO_ZONE

    def of(self, plane: DataPlane) -> Zone:
        """Return the zone for a node's newest plane."""
        old_plane = self._plane
        askers = self._zone.askers
        networks = self._zone.networks
        # The records are changed in place, so after an exception the next call must start anew.
        self._plane = DataPlane()
        self._zone = NO_ZONE
        is_same_networks = has_same_networks(old_plane, plane)
        if not is_same_networks:
            networks = _index_networks(plane, networks)
        for (service_id, network_id), _, membership in changed_memberships(old_plane, plane):
            if network_id in networks:
                networks[network_id].set(service_id, membership)
        local_endpoints = tasks_here(self._local_endpoints, old_plane, plane)
        if not is_same_networks or local_endpoints is not self._local_endpoints:
            askers = _index_askers(plane, local_endpoints)
        self._plane = plane
        self._local_endpoints = local_endpoints
        self._zone = Zone(askers, networks)
        return self._zone


def _index_networks(
    plane: DataPlane, previous: Mapping[NetworkID, NetworkNames]
) -> dict[NetworkID, NetworkNames]:
    """Return the names of each network.  New or changed networks begin without records."""
    networks = {}
    for network in plane.networks:
        if network.is_ingress:
            continue
        without_endpoints = msgspec.structs.replace(network, endpoints=())
        is_unchanged = (
            without_endpoints.id in previous
            and previous[without_endpoints.id].network == without_endpoints
        )
        networks[without_endpoints.id] = (
            previous[without_endpoints.id] if is_unchanged else NetworkNames(without_endpoints)
        )
    return networks


def _index_askers(plane: DataPlane, here: TasksHere) -> dict[str, Asker]:
    """Return the tasks of this node, by address."""
    networks_by_task: dict[TaskID, list[NetworkID]] = {}
    outward_tasks: set[TaskID] = set()
    tasks_by_address: dict[str, TaskID] = {}
    stacks: dict[TaskID, str] = {}
    for network in plane.networks:
        for endpoint in here[network.id]:
            task_networks = networks_by_task.setdefault(endpoint.task_id, [])
            if not network.is_ingress:
                task_networks.append(network.id)
            if not (network.is_internal or endpoint.is_confined):
                outward_tasks.add(endpoint.task_id)
            tasks_by_address.update(dict.fromkeys(endpoint.addresses, endpoint.task_id))
            stacks[endpoint.task_id] = endpoint.stack
    return {
        address: Asker(
            task_id,
            tuple(networks_by_task[task_id]),
            stacks[task_id],
            is_outward=task_id in outward_tasks,
        )
        for address, task_id in tasks_by_address.items()
    }


def resolve(zone: Zone, source: str, name: str) -> Found:
    """Answer an address query that came from `source`."""
    for names, candidate, stack in _search(zone, source, name):
        if (addresses := names.addresses(candidate, stack)) is not None:
            return Found(NOERROR, Answer(addresses))
    return Found(REFUSED)


def resolve_srv(zone: Zone, source: str, name: str) -> Found:
    """Answer an SRV query from the same services whose addresses `resolve` would return.

    An unknown port counts as an unknown name, because an alias may be a public domain that has SRV
    records of its own.
    """
    match = _SRV_NAME.fullmatch(name)
    if match is None:
        return resolve(zone, source, name)
    port_name, protocol, service = match.groups()
    for names, candidate, stack in _search(zone, source, service):
        if names.addresses(candidate, stack) is not None:
            servers = names.find_servers(candidate, stack, port_name, protocol)
            return Found(REFUSED) if servers is None else Found(NOERROR, Answer(servers=servers))
    return Found(REFUSED)


def _search(zone: Zone, source: str, name: str) -> Iterator[tuple[NetworkNames, str, str]]:
    """Yield each (network, name, stack) in which this client's name is looked up, in order."""
    asker = zone.askers.get(source)
    if asker is None:
        return
    stacks = (asker.stack, "") if asker.stack else ("",)
    for stack in stacks:
        for names in map(zone.networks.__getitem__, asker.networks):
            for candidate in _list_candidates(name, names.network.name.lower()):
                if not stack or names.is_short_name(candidate, stack):
                    yield names, candidate, stack


def reverse(zone: Zone, source: str, name: str) -> Found:
    """Answer a PTR query, such as `5.0.1.10.in-addr.arpa`."""
    asker = zone.askers.get(source)
    address = _reversed_address(name)
    if asker:
        for network_id in asker.networks:
            pointer = zone.networks[network_id].pointer(address)
            if pointer is not None:
                return Found(NOERROR, Answer(pointer=pointer))
    return Found(REFUSED)


def _reversed_address(name: str) -> str:
    """Return the address that a PTR query asks about, or "" if the name holds none."""
    if name.endswith(_REVERSE):
        return ".".join(reversed(name.removesuffix(_REVERSE).split(".")))
    nibbles = _REVERSE6.fullmatch(name)
    if nibbles is None:
        return ""
    # The name has the address's hexadecimal digits in reverse order, each followed by a dot.
    digits = nibbles[1].replace(".", "")[::-1]
    return str(ipaddress.IPv6Address(int(digits, 16)))


def turned(addresses: tuple[str, ...], turn: int) -> tuple[str, ...]:
    """Return the addresses rotated by `turn`, because clients use the first one."""
    start = turn % len(addresses) if addresses else 0
    return addresses[start:] + addresses[:start]


def _list_candidates(name: str, network: str) -> Iterator[str]:
    yield name
    if name.endswith("." + network):
        yield name.removesuffix("." + network)
