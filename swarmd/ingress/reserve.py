"""Reserves published ports on the host, and detects those that other programs use.

NAT translates a published port before any socket on the host sees the packet.  A program that
listens there, even sshd or swarmd, would get no clients.  So swarmd binds each port without
listening.  Another program's later bind then fails, and a port without backends still refuses
connections.  A program that already uses the port keeps it on this node, and swarmd warns.  If it
uses only loopback, as systemd-resolved does for port 53, the port is published on the other
addresses.

Each port is held for IPv4 and for IPv6: some programs listen on one of them alone.

A bound UDP socket that is never read swallows datagrams.  So UDP ports are reserved only while the
rules forward them.
"""

import ipaddress
import logging
from collections.abc import Collection, Mapping, Sequence

from swarmd.ingress.published import Port, Published, Taken
from swarmd.lib.layered import changed_keys
from swarmd.model.dataplane import DataPlane
from swarmd.model.devices import RESOLVER_PORT
from swarmd.ports import HeldPort, Kernel, PortUser

log = logging.getLogger(__name__)


class Reservations:
    """The ports that one node holds, on addresses of one family."""

    def __init__(self, kernel: Kernel, *, is_ipv6: bool = False) -> None:
        self._kernel, self._is_ipv6 = kernel, is_ipv6
        #: the published and the excluded ports as of the last `take`
        self._is_served: Mapping[Port, bool] = {}
        self._excluded: frozenset[Port] = frozenset()
        self._held: dict[Port, HeldPort] = {}
        #: wanted, but not held
        self._missing: dict[Port, None] = {}
        #: who has a port that should be ours
        self._taken: dict[Port, PortUser] = {}

    async def take(self, ports: Published, *, excluding: frozenset[Port] = frozenset()) -> Taken:
        """Reserve exactly the published ports, and return those that other programs use.

        Raises OSError.
        """
        self._follow(ports, excluding)
        taken, inside = {}, set()
        for port in list(self._missing):
            if not (others := await self._hold(port, ports.plane)):
                continue
            outside = [other for other in others if not _is_inside(other)]
            if outside:
                taken[port] = outside[0]
            else:
                inside.add(port)
        self._say(taken)
        self._taken = taken
        return Taken(everywhere=frozenset(taken), inside=frozenset(inside))

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that other programs use."""
        where = "IPv6 addresses of this node" if self._is_ipv6 else "this node"
        return tuple(
            f"WARNING: published port {number}/{protocol} is not answered on {where}: {user} has it"
            for (protocol, number), user in self._taken.items()
        )

    @property
    def lacks_ports(self) -> bool:
        """Whether other programs use some published ports."""
        return bool(self._taken)

    def can_have_more(self) -> bool:
        """Whether a published port that another program used is free now."""
        return not all(
            self._kernel.is_port_served(*port, is_ipv6=self._is_ipv6) for port in self._taken
        )

    def release(self) -> None:
        """Release all reserved ports."""
        for held in self._held.values():
            held.close()
        self._held, self._missing, self._is_served = {}, {}, {}

    def _follow(self, ports: Published, excluding: frozenset[Port]) -> None:
        """Release the ports that are no longer wanted, and note those that are missing."""
        changed = changed_keys(self._is_served, ports.is_served)
        for port in (*changed, *sorted(self._excluded ^ excluding)):
            if port in excluding or not _is_wanted(port, ports.is_served):
                self._missing.pop(port, None)
                if port in self._held:
                    self._held.pop(port).close()
            elif port not in self._held:
                self._missing[port] = None
        self._is_served, self._excluded = ports.is_served, excluding

    async def _hold(self, port: Port, plane: DataPlane) -> Sequence[PortUser]:
        """Who has the port."""
        try:
            self._held[port] = self._kernel.hold_port(*port, is_ipv6=self._is_ipv6)
        except OSError as error:
            # A connection of ours to somewhere may come from this port: that is nobody's service.
            users = await self._kernel.port_users(*port)
            own = [a for n in plane.networks for a in n.node_addresses(plane.node_id)]
            others = [user for user in users if _is_rival(user, own, is_ipv6=self._is_ipv6)]
            if not others:
                log.debug(
                    "could not reserve a published port", extra={"port": port, "reason": str(error)}
                )
            return others
        del self._missing[port]
        return ()

    def _say(self, taken: dict[Port, PortUser]) -> None:
        for (protocol, number), user in taken.items():
            if self._taken.get((protocol, number)) != user:
                log.warning(
                    "published port is in use by another program on this node, which keeps it",
                    extra={"port": f"{number}/{protocol}", "program": str(user)},
                )
        for protocol, number in self._taken.keys() - taken.keys():
            log.info("published port is free again", extra={"port": f"{number}/{protocol}"})


def _is_rival(user: PortUser, own: Collection[str], *, is_ipv6: bool) -> bool:
    """Whether a socket gets clients of this address family.

    `own` are this node's addresses in cluster networks, which only containers reach.
    """
    return user.address == "*" or ((":" in user.address) == is_ipv6 and user.address not in own)


def _is_inside(user: PortUser) -> bool:
    return user.address != "*" and ipaddress.ip_address(user.address).is_loopback


def _is_wanted(port: Port, is_served: Mapping[Port, bool]) -> bool:
    protocol, number = port
    # A port that is held on all addresses would be taken from the resolver on its own.
    if port not in is_served or number == RESOLVER_PORT:
        return False
    return protocol == "tcp" or (protocol == "udp" and is_served[port])
