"""The published ports of a data plane and their backends, and the chains that a table has for them.

Both are updated from the services that changed.
"""

from collections.abc import Callable, Collection, Iterator, Mapping

import msgspec

from swarmd.ingress.balance import IPV4, NO_TARGETS, Targets
from swarmd.lib.layered import Members, changed_keys, edited
from swarmd.lib.ruleset import Chain, Part, Set, Table, hook
from swarmd.model.dataplane import Backend, DataPlane, PlanePort
from swarmd.model.ids import ServiceID
from swarmd.model.planechanges import Derived

#: ("tcp", 8080)
Port = tuple[str, int]
_Source = tuple[ServiceID, PlanePort, tuple[Backend, ...]]


class Taken(msgspec.Struct, frozen=True):
    """Published ports that other programs on this node use."""

    everywhere: frozenset[Port] = frozenset()
    #: on addresses of the loopback alone
    inside: frozenset[Port] = frozenset()


#: No program has a port that is published.
NONE_TAKEN = Taken()


class Way(msgspec.Struct, frozen=True):
    """Where a published port leads."""

    service_id: ServiceID
    port: PlanePort
    targets: Targets

    @property
    def is_served(self) -> bool:
        """False if the host refuses its connections."""
        return bool(self.targets.addresses) or self.port.wakes


class Published(msgspec.Struct, frozen=True):
    """A data plane's published ports.  Each field keeps its identity until it changes."""

    derived: Derived[Port, Way] = Derived()
    #: as `Way.is_served`
    is_served: Mapping[Port, bool] = {}
    #: number of a UDP port → the addresses of its backends
    datagrams: Mapping[str, Members[str]] = {}

    @property
    def plane(self) -> DataPlane:
        """The plane that has them."""
        return self.derived.plane

    @property
    def ways(self) -> Mapping[Port, Way]:
        """Where each leads."""
        return self.derived.values

    def following(self, plane: DataPlane) -> "Published":
        """The ports of a later plane.  Raises ValueError if a backend's address is invalid."""
        derived = self.derived.following(plane, sources, _way)
        ports = changed_keys(self.ways, derived.values)
        come = {port: derived.values[port] for port in ports if port in derived.values}
        return Published(
            derived,
            edited(self.is_served, ports, {port: way.is_served for port, way in come.items()}),
            edited(
                self.datagrams,
                (str(number) for protocol, number in ports if protocol == "udp"),
                {str(p[1]): way.targets.addresses for p, way in come.items() if p[0] == "udp"},
            ),
        )


NO_PORTS = Published()


def sources(plane: DataPlane) -> Iterator[tuple[Port, _Source]]:
    """Each published port with its service and its backends in the ingress network."""
    if (ingress := plane.ingress) is None:
        return
    for service in plane.services:
        for port in service.ports:
            part = service.in_network(ingress.id)
            source = service.id, port, part.backends if part else ()
            yield (port.protocol, port.published_port), source


def _way(_: Port, source: _Source, before: Way | None) -> Way:
    service_id, port, backends = source
    return Way(
        service_id, port, (before.targets if before else NO_TARGETS).following(backends, IPV4)
    )


def chain_name(port: PlanePort) -> str:
    """The name of a published port's chain."""
    return f"{port.protocol}_{port.published_port}"


class PortChains(msgspec.Struct, frozen=True):
    """The part of a table that leads from each published port to its chain."""

    #: gives a served port its chain, named by `chain_name`, and what that refers to
    parts_of: Callable[[Way], Collection[Part]]
    ways: Mapping[Port, Way] = {}
    #: ports that are left to other programs
    taken: frozenset[Port] = frozenset()
    jumps: Members[str] = Members()
    #: UDP ports that the host refuses
    unserved: frozenset[int] = frozenset()

    def following(
        self, table: Table, ways: Mapping[Port, Way], taken: frozenset[Port]
    ) -> tuple["PortChains", Table]:
        """The same for other ports, and `table` with the change."""
        ports = dict.fromkeys((*changed_keys(self.ways, ways), *sorted(self.taken ^ taken)))
        old, new = self._led(ports, self.ways, self.taken), self._led(ports, ways, taken)
        jumps = self.jumps.edited(map(_jump, old), map(_jump, new))
        unserved = self.unserved ^ {
            number
            for protocol, number in ports
            if protocol == "udp"
            and (number in self.unserved) != _is_refused(ways.get((protocol, number)))
        }
        gone: list[Part] = [part for parts in old.values() for part in parts]
        come: list[Part] = [part for parts in new.values() for part in parts]
        come.append(Set("ports", "type inet_proto . inet_service : verdict", jumps))
        if unserved != self.unserved:
            gone += _untracked(self.unserved)
            come += _untracked(unserved)
        chains = PortChains(self.parts_of, ways, taken, jumps, unserved)
        return chains, table.having(come, instead_of=gone)

    def _led(
        self, ports: Collection[Port], ways: Mapping[Port, Way], taken: Collection[Port]
    ) -> dict[PlanePort, Collection[Part]]:
        found = (ways[port] for port in ports if port in ways and port not in taken)
        return {way.port: parts for way in found if way.is_served and (parts := self.parts_of(way))}


def _jump(port: PlanePort) -> str:
    return f"{port.protocol} . {port.published_port} : goto {chain_name(port)}"


def _is_refused(way: Way | None) -> bool:
    return way is not None and not way.is_served


def _untracked(numbers: Collection[int]) -> Iterator[Chain]:
    """Chains that turn off connection tracking for UDP ports without a backend.

    The host refuses datagrams to these ports.  If it tracked them, a client that keeps its socket
    would still be refused when there is a backend again.
    """
    if numbers:
        asked = f"fib daddr type local udp dport {{ {', '.join(map(str, sorted(numbers)))} }}"
        for chain, place in (("unserved", "prerouting"), ("unserved_here", "output")):
            yield Chain(chain, (f"{asked} notrack",), hook("filter", place, -300))
