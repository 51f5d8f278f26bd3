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
import re
from collections.abc import Collection, Iterator, Sequence

import msgspec

from swarmd.model.dataplane import DataPlane, published
from swarmd.model.devices import RESOLVER_PORT
from swarmd.ports import HeldPort, Kernel

log = logging.getLogger(__name__)

#: ("tcp", 8080)
Port = tuple[str, int]

#: Protocols of which a port can be held; SCTP is not worth a socket.
_KINDS = {"tcp": "-t", "udp": "-u"}
_USER = re.compile(r'users:\(\("([^"]+)",pid=(\d+)')


class Listener(msgspec.Struct, frozen=True):
    """A program's socket at a port that is published."""

    address: str
    #: "nginx (pid 812)"
    program: str = "a program"

    def __str__(self) -> str:
        return f"{self.program} on {self.address}"

    @property
    def is_inside(self) -> bool:
        """Whether the socket is bound to a loopback address."""
        return self.address != "*" and ipaddress.ip_address(self.address).is_loopback


class Taken(msgspec.Struct, frozen=True):
    """Published ports that other programs on this node use."""

    everywhere: frozenset[Port] = frozenset()
    #: on addresses of the loopback alone
    inside: frozenset[Port] = frozenset()


class Reservations:
    """The ports that one node holds, on addresses of one family."""

    def __init__(self, kernel: Kernel, *, is_ipv6: bool = False) -> None:
        self._kernel, self._is_ipv6 = kernel, is_ipv6
        self._held: dict[Port, HeldPort] = {}
        #: who has a port that should be ours
        self._taken: dict[Port, Listener] = {}

    async def take(self, plane: DataPlane, *, excluding: Collection[Port] = ()) -> Taken:
        """Reserve exactly the published ports, and return those that other programs use.

        Raises OSError.
        """
        wanted = dict.fromkeys(port for port in _wanted(plane) if port not in excluding)
        for port in [port for port in self._held if port not in wanted]:
            self._held.pop(port).close()
        taken, inside = {}, set()
        for port in wanted:
            if port in self._held or not (others := await self._hold(port, plane)):
                continue
            outside = [other for other in others if not other.is_inside]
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
        self._held = {}

    async def _hold(self, port: Port, plane: DataPlane) -> Sequence[Listener]:
        """Who has the port."""
        try:
            self._held[port] = self._kernel.hold_port(*port, is_ipv6=self._is_ipv6)
        except OSError as error:
            # A connection of ours to somewhere may come from this port: that is nobody's service.
            listed = await self._kernel.output(*_list_command(port))
            own = [a for n in plane.networks for a in n.node_addresses(plane.node_id)]
            others = listeners(listed, own, is_ipv6=self._is_ipv6)
            if not others:
                log.debug(
                    "could not reserve a published port", extra={"port": port, "reason": str(error)}
                )
            return others
        return ()

    def _say(self, taken: dict[Port, Listener]) -> None:
        for (protocol, number), user in taken.items():
            if self._taken.get((protocol, number)) != user:
                log.warning(
                    "published port is in use by another program on this node, which keeps it",
                    extra={"port": f"{number}/{protocol}", "program": str(user)},
                )
        for protocol, number in self._taken.keys() - taken.keys():
            log.info("published port is free again", extra={"port": f"{number}/{protocol}"})


def listeners(listed: str, own: Collection[str], *, is_ipv6: bool = False) -> Sequence[Listener]:
    """Parse the output of `ss`: the listeners of one address family, and dual-stack ones.

    `own` are this node's addresses in cluster networks, which only containers reach.
    """
    found = []
    for line in listed.splitlines():
        words = line.split()
        if len(words) < 4:
            continue
        address = words[3].rpartition(":")[0].partition("%")[0]
        is_other = address != "*" and address.startswith("[") != is_ipv6
        address = address.strip("[]")
        if is_other or address in own:
            continue
        user = _USER.search(line)
        found.append(Listener(address, f"{user[1]} (pid {user[2]})") if user else Listener(address))
    return found


def _wanted(plane: DataPlane) -> Iterator[Port]:
    for port, backends in published(plane):
        # A port that is held on all addresses would be taken from the resolver on its own.
        if port.published_port == RESOLVER_PORT:
            continue
        if port.protocol == "tcp" or (port.protocol == "udp" and (backends or port.wakes)):
            yield port.protocol, port.published_port


def _list_command(port: Port) -> tuple[str, ...]:
    protocol, number = port
    return ("ss", "-H", "-l", "-n", "-p", _KINDS[protocol], f"sport = :{number}")
