"""Lists this node's published ports with their backends, and updates the list incrementally.

The input is the *plane* (`DataPlane`), the network configuration that the leader sends to this
node.  Only the services that changed since the last plane are looked at.  A `Way` is one published
port with its backends.  A port is *served* if the routing mesh handles its connections.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.ingress.balance import IPV4, NO_TARGETS, Targets
from swarmd.lib.layered import Members, changed_keys, edited
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import Backend, DataPlane, PlanePort
from swarmd.model.networking.dataplane_diff import Derived
from swarmd.model.networking.port_addresses import Addresses

#: A protocol and a port number, such as ("tcp", 8080).
Port = tuple[str, int]
#: The inputs of a `Way`: the service's id, the port, its backends, and whether the service
#: publishes at least `_WIDE_RANGE` ports.
_Source = tuple[ServiceID, PlanePort, tuple[Backend, ...], bool]
#: A service that publishes at least this many ports has a *wide range*.  Its ports share one chain
#: where they can.
_WIDE_RANGE = 100


class Taken(msgspec.Struct, frozen=True):
    """Published ports that other programs on this node use."""

    #: ports that are left entirely to the other program
    everywhere: frozenset[Port] = frozenset()
    #: ports that other programs use only on loopback, and that are published on other addresses
    inside: frozenset[Port] = frozenset()


#: No other program uses a published port.
NONE_TAKEN = Taken()


class Way(msgspec.Struct, frozen=True):
    """A published port with its service and its backends."""

    service_id: ServiceID
    port: PlanePort
    targets: Targets
    #: whether the port shares a chain with its range, which needs a wide range, an unchanged port
    #: number, and no limit on the addresses
    is_shared: bool = False

    @property
    def is_served(self) -> bool:
        """Whether the mesh handles the port's connections; otherwise the host refuses them."""
        return bool(self.targets.addresses) or self.port.wakes


class Published(msgspec.Struct, frozen=True):
    """A data plane's published ports.  Each field keeps its identity until it changes."""

    #: the `Way` of each port, together with the plane that it was computed from
    derived: Derived[Port, Way] = Derived()
    #: each port's `Way.is_served`
    is_served: Mapping[Port, bool] = {}
    #: number of a UDP port → the addresses of its backends
    datagrams: Mapping[str, Members[str]] = {}
    #: number of a UDP port that is not served → the host addresses that it is limited to, if any
    refused: Mapping[int, Addresses] = {}
    #: the host addresses of each port that is published only on certain addresses
    addresses: Mapping[Port, Addresses] = {}

    @property
    def plane(self) -> DataPlane:
        """The data plane that these ports were derived from."""
        return self.derived.plane

    @property
    def ways(self) -> Mapping[Port, Way]:
        """The service and the backends of each published port."""
        return self.derived.values

    def following(self, plane: DataPlane) -> Published:
        """Return the ports updated to `plane`.  Raises ValueError for an invalid address."""
        derived = self.derive(plane)
        return self.having(derived, changed_keys(self.ways, derived.values))

    def derive(self, plane: DataPlane) -> Derived[Port, Way]:
        """Derive the `Way` of each port; this is the first step of `following`."""
        return self.derived.following(plane, sources, _WayBuilder().build)

    def having(self, derived: Derived[Port, Way], ports: Sequence[Port]) -> Published:
        """Return the ports with the result of `derive`; this is the second step of `following`.

        `ports` are the ports whose `Way` has changed.
        """
        updated = {port: derived.values[port] for port in ports if port in derived.values}
        changed_udp = [number for protocol, number in ports if protocol == "udp"]
        udp_ways = {number: way for (protocol, number), way in updated.items() if protocol == "udp"}
        udp_backends = {str(number): way.targets.addresses for number, way in udp_ways.items()}
        refused = {
            number: way.port.addresses for number, way in udp_ways.items() if not way.is_served
        }
        limited = {port: way.port.addresses for port, way in updated.items() if way.port.addresses}
        is_served = {port: way.is_served for port, way in updated.items()}
        # `edited` removes the changed ports from a mapping, and then adds their new values.
        return Published(
            derived=derived,
            is_served=edited(self.is_served, ports, is_served),
            datagrams=edited(self.datagrams, map(str, changed_udp), udp_backends),
            refused=edited(self.refused, changed_udp, refused),
            addresses=edited(self.addresses, ports, limited),
        )

    def changes(
        self, before: Published, taken: Taken, taken_before: Taken
    ) -> tuple[list[Way], list[Way]]:
        """Return the old and the new versions of the served ports that changed since `before`.

        A port that another program uses is not served.
        """
        taken_or_freed = sorted(taken.everywhere ^ taken_before.everywhere)
        changed_ports = dict.fromkeys((*changed_keys(before.ways, self.ways), *taken_or_freed))
        old_ways = _served_ways(before, changed_ports, taken_before)
        new_ways = _served_ways(self, changed_ports, taken)
        return old_ways, new_ways


NO_PORTS = Published()


def _served_ways(published: Published, ports: Iterable[Port], taken: Taken) -> list[Way]:
    """Return the `Way` of each of these ports that the mesh serves."""
    return [
        published.ways[port]
        for port in ports
        if published.is_served.get(port) and port not in taken.everywhere
    ]


def sources(plane: DataPlane) -> Iterator[tuple[Port, _Source]]:
    """Yield each published port with its service and its backends in the ingress network."""
    if (ingress := plane.ingress) is None:
        return
    for service in plane.services:
        in_ingress = service.in_network(ingress.id) if service.ports else None
        is_wide = len(service.ports) >= _WIDE_RANGE
        for port in service.ports:
            backends = in_ingress.backends if in_ingress else ()
            yield (port.protocol, port.published_port), (service.id, port, backends, is_wide)


class _WayBuilder:
    """Builds each changed port's `Way`.  Consecutive ports of a range share one `Targets`."""

    def __init__(self) -> None:
        #: the previous targets of the port that was built last
        self._old_targets = NO_TARGETS
        #: the backends of that port
        self._backends: tuple[Backend, ...] = ()
        #: its new targets, which the next port reuses if it has the same two inputs
        self._targets = NO_TARGETS

    def build(self, _: Port, source: _Source, before: Way | None) -> Way:
        """Build a port's `Way`, updating the targets of its previous one."""
        service_id, port, backends, is_wide = source
        old_targets = before.targets if before else NO_TARGETS
        if old_targets is not self._old_targets or backends is not self._backends:
            self._old_targets = old_targets
            self._backends = backends
            self._targets = old_targets.following(backends, IPV4)
        is_shared = is_wide and port.published_port == port.target_port and not port.addresses
        return Way(service_id, port, self._targets, is_shared)
