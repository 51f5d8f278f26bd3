"""Resolves names of services and tasks within the networks of the querying container.

The engine's own resolver in each container, 127.0.0.11, asks the node's resolver from inside the
container's network namespace; so the source address tells who asks.  A name is looked for in that
task's networks, in their order; the ingress network has no names, since it joins what users keep
apart.

A stack's own services come first: what is called `db` in several stacks is, for a task of one of
them, its own.  Other names that services share stand for all of them.

A service's name stands for its VIP, or for its tasks if it has none (dnsrr); `tasks.` before it
always for the tasks.  Each name may be followed by the network's.

Source: moby libnetwork/network.go, agent.go (which names an endpoint has).
"""

import ipaddress
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.dns.packets import NOERROR, NOTHING, REFUSED, Answer
from swarmd.model.dataplane import DataPlane, PlaneNetwork, PlaneService, ServiceNetwork
from swarmd.model.ids import NetworkID, ServiceID, TaskID
from swarmd.model.planechanges import differing, is_same_nearby, with_other_backends

#: Where names of IPv4 addresses are asked for (RFC 1035, §3.5).
_REVERSE = ".in-addr.arpa"
_REVERSE6 = re.compile(r"((?:[0-9a-f]\.){32})ip6\.arpa")
#: Up to so many names that changed are looked up one by one, each in all services.
_FEW = 64


class Asker(msgspec.Struct, frozen=True):
    """A task of this node as a DNS client, with the networks in which it resolves names."""

    task_id: TaskID
    networks: tuple[NetworkID, ...]
    #: the task's stack, or empty
    stack: str = ""
    #: it has a network that leads out of the cluster
    is_outward: bool = True


class Zone(msgspec.Struct, frozen=True):
    """All names in one node's networks, and the tasks that may query them."""

    #: by address
    askers: Mapping[str, Asker]
    #: network → name in lower case → addresses
    names: Mapping[NetworkID, Mapping[str, tuple[str, ...]]]
    #: (network, stack) → short name of a service of the stack → addresses
    own: Mapping[tuple[NetworkID, str], Mapping[str, tuple[str, ...]]]
    #: network → its own name in lower case
    titles: Mapping[NetworkID, str]
    #: network → address → name
    pointers: Mapping[NetworkID, Mapping[str, str]]


NO_ZONE = Zone({}, {}, {}, {}, {})


class Found(msgspec.Struct, frozen=True):
    """The result of a lookup.

    Unknown names are REFUSED, so that the container's next server is asked.
    """

    rcode: int
    #: without addresses: a service without tasks
    answer: Answer = NOTHING


class _Names(msgspec.Struct, frozen=True):
    """What one service is called by in one network."""

    #: their source, which stays the same object until it changes
    part: ServiceNetwork
    service_id: ServiceID
    name: str
    #: names in lower case → addresses
    own: Mapping[str, tuple[str, ...]]
    tasks: Mapping[str, tuple[str, ...]]
    #: address → name
    pointers: Mapping[str, str]

    def has_any(self, keys: Collection[str]) -> bool:
        """Whether one of these names or addresses is the service's."""
        return not (
            self.own.keys().isdisjoint(keys)
            and self.tasks.keys().isdisjoint(keys)
            and self.pointers.keys().isdisjoint(keys)
        )

    def only(self, keys: Collection[str]) -> "_Names":
        """With no other names and addresses than these."""
        return msgspec.structs.replace(
            self,
            own={key: self.own[key] for key in keys if key in self.own},
            tasks={key: self.tasks[key] for key in keys if key in self.tasks},
            pointers={key: self.pointers[key] for key in keys if key in self.pointers},
        )


class _Merged(msgspec.Struct, frozen=True):
    """The names of several services in one network."""

    parts: Sequence[_Names] = ()
    names: dict[str, tuple[str, ...]] = {}
    pointers: dict[str, str] = {}
    #: names and addresses that several of the services have, or once had
    common: set[str] = set()

    def of(self, parts: Sequence[_Names]) -> "_Merged":
        """The same for other services, most of which are these.  It may take over these dicts."""
        gone, come = differing(self.parts, parts)
        if not (gone or come):
            return self
        keys = sorted(set(_changed_keys(gone, come)))
        if len(keys) > _FEW:
            return _merged(parts)
        names, pointers = self.names, self.pointers
        # If no unchanged service has one of the keys, only the changed ones are searched.
        known = (key for key in keys if key in names or key in pointers)
        is_theirs = self.common.isdisjoint(keys) and all(
            any(part.has_any((key,)) for part in gone) for key in known
        )
        having = come if is_theirs else parts
        patch = _merged([part.only(keys) for part in having if part.has_any(keys)])
        for key in keys:
            names.pop(key, None)
            pointers.pop(key, None)
        names.update(patch.names)
        pointers.update(patch.pointers)
        self.common.update(patch.common)
        return _Merged(parts, names, pointers, self.common)


def _changed_keys(gone: Iterable[_Names], come: Iterable[_Names]) -> Iterator[str]:
    """The names and addresses whose records differ."""
    old, new = ({p.service_id: (p.own, p.tasks, p.pointers) for p in one} for one in (gone, come))
    none: tuple[Mapping[str, object], ...] = ({}, {}, {})
    for service_id in old | new:
        for then, now in zip(old.get(service_id, none), new.get(service_id, none), strict=True):
            yield from (key for key, _ in then.items() ^ now.items())


def _merged(parts: Sequence[_Names]) -> _Merged:
    """Where services share an alias, it stands for all; a hostname counts if no service has it."""
    own: dict[str, tuple[str, ...]] = {}
    tasks: dict[str, tuple[str, ...]] = {}
    pointers: dict[str, str] = {}
    seen, common = set[str](), set[str]()
    for part in parts:
        # A host name may look like an address.
        keys = {*part.own, *part.tasks, *part.pointers}
        common |= seen & keys
        seen |= keys
        _add(own, part.own)
        _add(tasks, part.tasks)
        pointers.update(part.pointers)
    return _Merged(parts, tasks | own, pointers, common)


class Zones:
    """Builds the zone for each new data plane, reusing the records of unchanged services.

    A zone is valid until the next is made.
    """

    def __init__(self) -> None:
        self._known: Mapping[tuple[ServiceID, NetworkID], _Names] = {}
        #: by network and stack; the empty stack stands for all services
        self._merged: Mapping[tuple[NetworkID, str], _Merged] = {}
        self._plane = DataPlane()
        self._askers: Mapping[str, Asker] = {}

    def of(self, plane: DataPlane) -> Zone:
        """The zone of a node."""
        networks = {network.id: network for network in plane.networks if not network.is_ingress}
        titles = {network.id: network.name for network in networks.values()}
        changed = with_other_backends(self._plane, plane)
        names = {
            (service.id, part.network_id): self._names(service, part, networks[part.network_id])
            for service in (plane.services if changed is None else changed)
            for part in service.networks
            if part.network_id in titles
        }
        self._known = names if changed is None else {**self._known, **names}
        if not is_same_nearby(self._plane, plane):
            self._askers = _askers(plane)
        self._plane = plane
        stacks = _by_stack(plane, {asker.stack for asker in self._askers.values()})
        self._merged = {
            (i, stack): self._merged.get((i, stack), _Merged()).of(self._in(services, i))
            for stack, services in {"": plane.services, **stacks}.items()
            for i in titles
        }
        return Zone(
            askers=self._askers,
            names={network_id: self._merged[network_id, ""].names for network_id in titles},
            own={
                (network_id, stack): self._own(services, network_id, stack)
                for stack, services in stacks.items()
                for network_id in titles
            },
            titles={network_id: title.lower() for network_id, title in titles.items()},
            pointers={network_id: self._merged[network_id, ""].pointers for network_id in titles},
        )

    def _names(self, service: PlaneService, part: ServiceNetwork, network: PlaneNetwork) -> _Names:
        known = self._known.get((service.id, part.network_id))
        if known is None or known.part is not part or known.name != service.name:
            return _names_of(service, part, network)
        return known

    def _in(self, services: Iterable[PlaneService], network_id: NetworkID) -> list[_Names]:
        found = [self._known.get((service.id, network_id)) for service in services]
        return [names for names in found if names is not None]

    def _own(
        self, services: Sequence[PlaneService], network_id: NetworkID, stack: str
    ) -> dict[str, tuple[str, ...]]:
        """`db` and `tasks.db` in a stack that has a service `STACK_db`: with all of its that share them."""
        start = f"{stack}_".lower()
        names = self._merged[network_id, stack].names
        own = [
            service.name.lower().removeprefix(start)
            for service in services
            if service.name.lower().startswith(start) and service.in_network(network_id)
        ]
        found = (name for each in own for name in (each, f"tasks.{each}"))
        return {name: names[name] for name in found if name in names}


def _add(merged: dict[str, tuple[str, ...]], more: Mapping[str, tuple[str, ...]]) -> None:
    if merged.keys().isdisjoint(more):
        merged.update(more)
        return
    for name, addresses in more.items():
        merged[name] = tuple(dict.fromkeys((*merged.get(name, ()), *addresses)))


def _askers(plane: DataPlane) -> dict[str, Asker]:
    """The tasks of this node, by address."""
    scopes: dict[TaskID, list[NetworkID]] = {}
    outward: set[TaskID] = set()
    addresses: dict[str, TaskID] = {}
    stacks: dict[TaskID, str] = {}
    for network in plane.networks:
        here = [e for e in network.endpoints if e.node_id == plane.node_id and e.task_id]
        for endpoint in here:
            scope = scopes.setdefault(endpoint.task_id, [])
            if not network.is_ingress:
                scope.append(network.id)
            if not network.is_internal:
                outward.add(endpoint.task_id)
            addresses.update(dict.fromkeys(endpoint.addresses, endpoint.task_id))
            stacks[endpoint.task_id] = endpoint.stack
    return {
        address: Asker(
            task_id, tuple(scopes[task_id]), stacks[task_id], is_outward=task_id in outward
        )
        for address, task_id in addresses.items()
    }


def resolve(zone: Zone, source: str, name: str) -> Found:
    """The answer to a question that came from `source`."""
    asker = zone.askers.get(source)
    if asker is None:
        return Found(REFUSED)
    own = ((i, zone.own.get((i, asker.stack), {})) for i in asker.networks)
    for network_id, names in (*own, *((i, zone.names[i]) for i in asker.networks)):
        for candidate in _candidates(name, zone.titles[network_id]):
            addresses = names.get(candidate)
            if addresses is not None:
                return Found(NOERROR, Answer(addresses))
    return Found(REFUSED)


def reverse(zone: Zone, source: str, name: str) -> Found:
    """The answer to a PTR query, such as `5.0.1.10.in-addr.arpa`."""
    asker = zone.askers.get(source)
    address = _reversed_address(name)
    for network_id in asker.networks if asker else ():
        pointer = zone.pointers[network_id].get(address)
        if pointer is not None:
            return Found(NOERROR, Answer(pointer=pointer))
    return Found(REFUSED)


def _reversed_address(name: str) -> str:
    """The address that a PTR query names; empty if it names none."""
    if name.endswith(_REVERSE):
        return ".".join(reversed(name.removesuffix(_REVERSE).split(".")))
    nibbles = _REVERSE6.fullmatch(name)
    return str(ipaddress.IPv6Address(int(nibbles[1][-2::-2], 16))) if nibbles else ""


def turned(addresses: tuple[str, ...], turn: int) -> tuple[str, ...]:
    """The addresses rotated by `turn`, since clients use the first one."""
    start = turn % len(addresses) if addresses else 0
    return addresses[start:] + addresses[:start]


def _candidates(name: str, network: str) -> Iterator[str]:
    yield name
    if name.endswith("." + network):
        yield name.removesuffix("." + network)


def _by_stack(plane: DataPlane, wanted: Collection[str]) -> Mapping[str, Sequence[PlaneService]]:
    services: dict[str, list[PlaneService]] = {}
    for service in plane.services:
        if service.stack and service.stack in wanted:
            services.setdefault(service.stack, []).append(service)
    return services


def _names_of(service: PlaneService, part: ServiceNetwork, network: PlaneNetwork) -> _Names:
    own: dict[str, tuple[str, ...]] = {}
    title, vips = network.name, network.virtual_ips(part)
    for name, addresses in _service_names(service, part, vips):
        _add(own, {name.lower(): tuple(dict.fromkeys(addresses))})
    tasks: dict[str, tuple[str, ...]] = {}
    for backend in part.backends:
        for name in map(str.lower, backend.names):
            if tasks.setdefault(name, backend.addresses) is not backend.addresses:
                _add(tasks, {name: backend.addresses})
    # A VIP's name is its service, a task's the first that its backend has.
    pointers = dict.fromkeys(vips, f"{service.name}.{title}")
    for backend in part.backends:
        for address in backend.addresses if backend.names else ():
            pointers[address] = f"{backend.names[0]}.{title}"
    return _Names(part, service.id, service.name, own, tasks, pointers)


def _service_names(
    service: PlaneService, part: ServiceNetwork, vips: tuple[str, ...]
) -> Iterator[tuple[str, tuple[str, ...]]]:
    tasks = tuple(address for backend in part.backends for address in backend.addresses)
    for name in dict.fromkeys((service.name, *part.aliases)):
        yield name, vips or tasks
        yield f"tasks.{name}", tasks
