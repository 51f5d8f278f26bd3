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

Each reservation uses a file descriptor, and the daemon needs descriptors for other things too.  If
none can be spared for a port, the port is checked for other programs, and then published without a
reservation.
"""

import ipaddress
import logging
from collections.abc import Mapping, Sequence

from swarmd.ingress._pauses import pause_between
from swarmd.ingress.published import Port, Published, Taken
from swarmd.lib.layered import changed_keys
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import RESOLVER_PORT
from swarmd.model.networking.port_addresses import Addresses, matches, of_family
from swarmd.ports import HeldPort, Kernel, PortUser
from swarmd.ports.kernel import NoSpareFileError

log = logging.getLogger(__name__)

#: The wildcard address, keyed by whether it is IPv6.
_WILDCARD = {False: "0.0.0.0", True: "::"}  # noqa: S104 - nothing is served there


class Reservations:
    """The ports that one node holds, on addresses of one family."""

    def __init__(self, kernel: Kernel, *, is_ipv6: bool = False) -> None:
        self._kernel = kernel
        self._is_ipv6 = is_ipv6
        #: whether each published port is served, as of the last `take`
        self._is_served: Mapping[Port, bool] = {}
        #: the addresses of the ports that are limited to some, as of the last `take`
        self._addresses: Mapping[Port, Addresses] = {}
        #: the ports that the last `take` excluded
        self._excluded: frozenset[Port] = frozenset()
        self._held: dict[Port, HeldPort] = {}
        #: ports that are wanted, but not reserved yet
        self._missing: dict[Port, None] = {}
        #: ports that were free, but for which no file descriptor could be spared
        self._unreserved: dict[Port, None] = {}
        #: for each published port that another program already uses, that program
        self._taken: dict[Port, PortUser] = {}

    async def take(self, ports: Published, *, excluding: frozenset[Port] = frozenset()) -> Taken:
        """Reserve exactly the published ports, and return those that other programs use.

        Raises OSError.
        """
        await self._update_wanted(ports, excluding)
        await self._reserve_with_freed_files()
        blocked_by = {}
        taken_on_loopback = set()
        for done_count, port in enumerate(list(self._missing)):
            await pause_between(done_count)
            programs = await self._try_reserve(port, ports.plane)
            if not programs:
                continue
            non_loopback = [program for program in programs if not _is_loopback(program.address)]
            limited = self._limited_addresses(port)
            is_limited_to_loopback = bool(limited) and all(map(_is_loopback, limited))
            if non_loopback:
                blocked_by[port] = non_loopback[0]
            elif is_limited_to_loopback:
                blocked_by[port] = programs[0]
            else:
                taken_on_loopback.add(port)
        self._log_conflicts(blocked_by)
        self._taken = blocked_by
        return Taken(everywhere=frozenset(blocked_by), inside=frozenset(taken_on_loopback))

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that other programs use."""
        where = "IPv6 addresses of this node" if self._is_ipv6 else "this node"
        return tuple(
            f"WARNING: published port {number}/{protocol} is not answered on {where}: {user} has it"
            for (protocol, number), user in self._taken.items()
        )

    @property
    def shortage_warnings(self) -> tuple[str, ...]:
        """A warning if some published ports work without a reservation."""
        if not self._unreserved:
            return ()
        family = "IPv6" if self._is_ipv6 else "IPv4"
        warning = (
            f"WARNING: swarmd may open too few files to reserve {len(self._unreserved)} of the "
            f"published ports for {family}. They work, but a program that binds one later gets no "
            "clients. Restart swarmd with `LimitNOFILE=1048576` in its unit, or after "
            "`ulimit -n 1048576`."
        )
        return (warning,)

    @property
    def lacks_ports(self) -> bool:
        """Whether other programs use some published ports."""
        return bool(self._taken)

    def can_have_more(self) -> bool:
        """Return whether a published port that another program used is free now."""
        return not all(
            self._kernel.is_port_served(*port, self._bind_address(port)) for port in self._taken
        )

    def release(self) -> None:
        """Release all reserved ports."""
        for held in self._held.values():
            held.close()
        self._held = {}
        self._missing = {}
        self._is_served = {}
        self._unreserved = {}

    async def _update_wanted(self, ports: Published, excluding: frozenset[Port]) -> None:
        """Release the ports that are no longer wanted, and note those that are missing."""
        readdressed = changed_keys(self._addresses, ports.addresses)
        changed = changed_keys(self._is_served, ports.is_served)
        self._addresses = ports.addresses
        for done_count, port in enumerate(readdressed):
            await pause_between(done_count)
            self._release_port(port)
        exclusion_changed = sorted(self._excluded ^ excluding)
        for done_count, port in enumerate((*changed, *readdressed, *exclusion_changed)):
            await pause_between(done_count)
            is_in_family = port not in self._addresses or bool(self._limited_addresses(port))
            is_wanted = is_in_family and _should_reserve(port, ports.is_served)
            if port in excluding or not is_wanted:
                self._release_port(port)
            elif port not in self._held and port not in self._unreserved:
                self._missing[port] = None
        self._is_served = ports.is_served
        self._excluded = excluding

    async def _reserve_with_freed_files(self) -> None:
        """Reserve the ports that lacked a file descriptor, until descriptors run out again."""
        for done_count, port in enumerate(list(self._unreserved)):
            await pause_between(done_count)
            try:
                self._held[port] = self._kernel.hold_port(*port, self._bind_address(port))
            except NoSpareFileError:
                return
            except OSError:
                self._missing[port] = None  # Another program may have bound it meanwhile.
            del self._unreserved[port]

    def _release_port(self, port: Port) -> None:
        self._missing.pop(port, None)
        self._unreserved.pop(port, None)
        if port in self._held:
            self._held.pop(port).close()

    def _limited_addresses(self, port: Port) -> Sequence[str]:
        """Return the addresses of this family that the port is limited to."""
        return of_family(self._addresses.get(port, ()), is_ipv6=self._is_ipv6)

    def _bind_address(self, port: Port) -> str:
        """Return the port's only address, or else the wildcard address."""
        limited = self._limited_addresses(port)
        is_single_address = len(limited) == 1 and "/" not in limited[0]
        return limited[0] if is_single_address else _WILDCARD[self._is_ipv6]

    def _conflicts(self, address: str, port: Port) -> bool:
        """Return whether a socket at this address gets clients that the published port would get."""
        if address in ("*", _WILDCARD[self._is_ipv6]):
            return True
        limited = self._limited_addresses(port)
        if limited:
            return matches(limited, address)
        is_ipv6_address = ":" in address
        return is_ipv6_address == self._is_ipv6

    async def _try_reserve(self, port: Port, plane: DataPlane) -> Sequence[PortUser]:
        """Try to bind the port; return the conflicting programs, if any prevent it."""
        try:
            self._held[port] = self._kernel.hold_port(*port, self._bind_address(port))
        except NoSpareFileError:
            self._unreserved[port] = None
        except OSError as error:
            # An outgoing connection may use this as its source port, which is no conflict.
            users = await self._kernel.port_users(*port)
            overlay_addresses = plane.own_addresses()
            conflicting = [
                user
                for user in users
                if user.address not in overlay_addresses and self._conflicts(user.address, port)
            ]
            if not conflicting:
                log.debug(
                    "could not reserve a published port", extra={"port": port, "reason": str(error)}
                )
            return conflicting
        del self._missing[port]
        return ()

    def _log_conflicts(self, taken: dict[Port, PortUser]) -> None:
        """Log the port conflicts that began or ended since the last call."""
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


def _should_reserve(port: Port, is_served: Mapping[Port, bool]) -> bool:
    """Return whether to bind a published port: for TCP always, for UDP only while served."""
    protocol, number = port
    if port not in is_served:
        return False  # it is not published
    if number == RESOLVER_PORT:
        return False  # binding it on all addresses would keep the resolver from binding it
    return protocol == "tcp" or (protocol == "udp" and is_served[port])
