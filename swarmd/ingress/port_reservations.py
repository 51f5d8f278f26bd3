"""Reserves published ports on the host, and detects those that other programs use.

NAT translates a published port before any socket on the host sees the packet.  A program that
listens there, even sshd or swarmd, would get no clients.  So swarmd binds each port without
listening.  Another program's later bind then fails, and a port without backends still refuses
connections.  A program that already uses the port keeps it on this node, and swarmd warns.  If it
uses only loopback, as systemd-resolved does for port 53, the port is published on the other
addresses.

Each port is held for IPv4 and for IPv6: some programs listen on one of them alone.  A port that is
limited to one address of a family is held only there.

A bound UDP socket that is never read swallows datagrams.  So UDP ports are reserved only while the
rules forward them.
"""

import ipaddress
import logging
from collections.abc import Mapping, Sequence

from swarmd.ingress.published import Port, Published, Taken
from swarmd.lib.layered import changed_keys
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import RESOLVER_PORT
from swarmd.model.networking.port_addresses import Addresses, matches, of_family
from swarmd.ports import HeldPort, Kernel, PortUser

log = logging.getLogger(__name__)

#: All addresses, by whether they are IPv6.
_ALL = {False: "0.0.0.0", True: "::"}  # noqa: S104 - nothing is served there


class Reservations:
    """The ports that one node holds, on addresses of one family."""

    def __init__(self, kernel: Kernel, *, is_ipv6: bool = False) -> None:
        self._kernel, self._is_ipv6 = kernel, is_ipv6
        #: the published and the excluded ports as of the last `take`
        self._is_served: Mapping[Port, bool] = {}
        self._addresses: Mapping[Port, Addresses] = {}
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
            outside = [other for other in others if not _is_loopback(other.address)]
            own = self._own(port)
            if outside or (own and all(map(_is_loopback, own))):
                taken[port] = (outside or others)[0]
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
            self._kernel.is_port_served(*port, self._place(port)) for port in self._taken
        )

    def release(self) -> None:
        """Release all reserved ports."""
        for held in self._held.values():
            held.close()
        self._held, self._missing, self._is_served = {}, {}, {}

    def _follow(self, ports: Published, excluding: frozenset[Port]) -> None:
        """Release the ports that are no longer wanted, and note those that are missing."""
        moved = changed_keys(self._addresses, ports.addresses)
        changed = changed_keys(self._is_served, ports.is_served)
        self._addresses = ports.addresses
        for port in moved:
            self._drop(port)
        for port in (*changed, *moved, *sorted(self._excluded ^ excluding)):
            is_here = port not in self._addresses or self._own(port)
            if port in excluding or not (is_here and _is_wanted(port, ports.is_served)):
                self._drop(port)
            elif port not in self._held:
                self._missing[port] = None
        self._is_served, self._excluded = ports.is_served, excluding

    def _drop(self, port: Port) -> None:
        self._missing.pop(port, None)
        if port in self._held:
            self._held.pop(port).close()

    def _own(self, port: Port) -> Sequence[str]:
        """The addresses of this family that the port is limited to."""
        return of_family(self._addresses.get(port, ()), is_ipv6=self._is_ipv6)

    def _place(self, port: Port) -> str:
        """The address to bind."""
        own = self._own(port)
        return own[0] if len(own) == 1 and "/" not in own[0] else _ALL[self._is_ipv6]

    def _is_rival(self, address: str, port: Port) -> bool:
        """Whether a socket at this address gets clients that the published port would get."""
        if address in ("*", _ALL[self._is_ipv6]):
            return True
        own = self._own(port)
        return matches(own, address) if own else (":" in address) == self._is_ipv6

    async def _hold(self, port: Port, plane: DataPlane) -> Sequence[PortUser]:
        """Who has the port."""
        try:
            self._held[port] = self._kernel.hold_port(*port, self._place(port))
        except OSError as error:
            # A connection of ours to somewhere may come from this port: that is nobody's service.
            users = await self._kernel.port_users(*port)
            inner = plane.own_addresses()
            others = [
                u for u in users if u.address not in inner and self._is_rival(u.address, port)
            ]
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


def _is_loopback(address: str) -> bool:
    return address != "*" and ipaddress.ip_network(address).is_loopback


def _is_wanted(port: Port, is_served: Mapping[Port, bool]) -> bool:
    protocol, number = port
    # A port that is held on all addresses would be taken from the resolver on its own.
    if port not in is_served or number == RESOLVER_PORT:
        return False
    return protocol == "tcp" or (protocol == "udp" and is_served[port])
