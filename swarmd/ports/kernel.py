"""The interface to the kernel's networking: devices, routes, firewall rules and reserved ports."""

from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

import msgspec

#: The routing table that `ip route` means by default.
MAIN_TABLE = 254


class Vxlan(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a VXLAN device; changing one requires a new device."""

    vni: int = 0
    local: str = ""
    port: int = 0
    learning: bool = True
    proxy: bool = False
    #: The only link that the device sends through.  If it is empty, the routes decide.
    link: str = ""


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """A network device."""

    name: str
    #: 0 = unknown
    index: int = 0
    mac: str = ""
    mtu: int = 0
    is_up: bool = False
    master: str = ""
    #: the index of a veth pair's other end
    peer: int = 0
    alias: str = ""
    #: Such as "bridge" or "tun".  It is empty for a network card.
    kind: str = ""
    vxlan: Vxlan | None = None
    #: each address with its prefix length
    subnets: tuple[str, ...] = ()
    #: the addresses that the host replaces within days (RFC 8981)
    temporary: tuple[str, ...] = ()

    @property
    def addresses(self) -> tuple[str, ...]:
        """Its addresses, without prefix lengths."""
        return tuple(subnet.partition("/")[0] for subnet in self.subnets)


class Route(msgspec.Struct, frozen=True):
    """A route."""

    #: as `ip` takes it: "10.0.0.0/8", "10.0.0.1", "default"
    destination: str
    device: str = ""
    gateway: str = ""
    table: int = MAIN_TABLE
    #: the number of the program that wrote it
    protocol: int = 0
    #: of the type blackhole, unreachable or prohibit
    is_rejecting: bool = False


class RoutingRule(msgspec.Struct, frozen=True):
    """A routing rule, as far as it selects a table by a packet's mark and source."""

    priority: int
    mark: int
    mask: int
    table: int
    #: "127.0.0.0/8", "10.0.0.1"; empty = any
    source: str = ""


class Entry(NamedTuple):
    """A neighbour entry, or a forwarding entry of a VXLAN device."""

    device: str
    mac: str
    #: The address of the neighbour, or of the host that frames for `mac` are sent to.
    address: str


class UdpFlow(msgspec.Struct, frozen=True):
    """A UDP flow that conntrack knows."""

    #: the destination address, as the client has sent it
    address: str
    port: int
    #: the destination address after NAT; empty without NAT
    backend: str = ""


class PortUser(msgspec.Struct, frozen=True):
    """A socket that waits for clients at a port."""

    #: "*" = all addresses of both families
    address: str
    #: "nginx (pid 812)"; empty for the kernel's own sockets
    program: str = ""

    def __str__(self) -> str:
        return f"{self.program or 'a program'} on {self.address}"


class HeldPort(Protocol):
    """A reserved port, which other programs cannot bind."""

    def close(self) -> None:
        """Release the port."""
        ...


class NoSpareFileError(OSError):
    """A port is free, but holding it would take a file descriptor that the process needs."""


class IdleRelay(Protocol):
    """Stands in for the relay of IPv6 clients until one arrives.  Its methods raise OSError."""

    async def listen(self) -> None:
        """Listen at the relay's port, where nobody listens yet."""
        ...

    async def take_over(self) -> None:
        """Replace the running relay if it is idle.  It must be of this version."""
        ...


class Kernel(Protocol):
    """Links, routes and rules of this machine and of its containers' network namespaces.

    Every method raises OSError with the tool's error message.
    """

    async def nft(self, text: str, *, pid: int = 0) -> None:
        """Run one atomic nftables transaction, here or in the network namespace of process `pid`."""
        ...

    async def nft_each(
        self, text: str, pids: Sequence[int], table: str = ""
    ) -> Mapping[int, Mapping[str, int]]:
        """Run `nft` for each process, and then `container_counters` if `table` is given.

        This costs less than separate calls.  The result leaves out the processes where it did not
        succeed.  Retry those with `nft`, which reports errors.
        """
        ...

    def release_namespaces(self) -> None:
        """Close the handles that are kept open on containers' network namespaces.

        Call this when a container ends.  An open handle keeps its namespace and devices alive.
        """
        ...

    async def touched(self, pids: Collection[int]) -> Collection[int]:
        """Return the pids in whose namespace another program has changed nftables since `nft`.

        Pid 0 stands for the host.  `pids` must name all processes whose namespaces are of interest.
        A process that has ended is left out of the result.  Each change is reported once.
        """
        ...

    async def counters(self, table: str) -> Mapping[str, int]:
        """Return the packets of each named counter in one of the host's IPv4 tables, if it exists."""
        ...

    async def counter(self, table: str, name: str) -> int | None:
        """Return one of `counters` at less cost, or None if it is missing or the kernel refuses."""
        ...

    async def container_counters(
        self, table: str, pids: Collection[int]
    ) -> Mapping[int, Mapping[str, int]]:
        """Return `counters` in the namespace of each process, leaving out those that are gone."""
        ...

    async def ip(self, lines: Sequence[str]) -> None:
        """Run `ip -force -batch`.  All lines are tried, and it raises if one has failed."""
        ...

    async def bridge(self, lines: Sequence[str]) -> None:
        """Run `bridge -force -batch`, as `ip` does.

        `fdb del … master` may name an address that has aged out.
        """
        ...

    async def entries(self, neighbours: Sequence[str], forwarding: Sequence[str]) -> None:
        """Run `ip(neighbours)` and then `bridge(forwarding)`, at less cost than the two calls."""
        ...

    async def list_links(self, *, pid: int = 0) -> Sequence[Link]:
        """Return the links here, or in the network namespace of process `pid`."""
        ...

    async def list_routes(self, *, pid: int = 0, is_ipv6: bool = False) -> Sequence[Route]:
        """Return one family's routes in all tables, here or in the namespace of process `pid`.

        Routes of the types local, broadcast and throw are left out.
        """
        ...

    async def has_route_to(self, address: str) -> bool:
        """Whether a route leads to the IPv4 address, after the routing rules.  Sends nothing."""
        ...

    async def list_rules(self, *, is_ipv6: bool = False) -> Sequence[RoutingRule]:
        """Return one family's routing rules."""
        ...

    async def list_neighbours(self) -> Sequence[Entry]:
        """Return the permanent neighbour entries."""
        ...

    async def list_forwarding(self) -> Sequence[Entry]:
        """Return the forwarding entries that lead to another host."""
        ...

    async def port_users(self, protocol: str, port: int) -> Sequence[PortUser]:
        """Return the sockets of both families that wait for clients at a TCP or UDP port."""
        ...

    async def hairpin_modes(self, bridge: str) -> Mapping[str, bool]:
        """Return whether each port of a bridge is in hairpin mode.

        Raises if the bridge is missing.
        """
        ...

    async def forget_closed(self, backends: Collection[str]) -> None:
        """Delete the closed TCP connections that conntrack translated to these IPv4 addresses."""
        ...

    async def forget_udp_flows(
        self,
        is_stale: Callable[[UdpFlow], bool],
        ports: Collection[int] = (),
        *,
        is_ipv6: bool = False,
        pid: int = 0,
    ) -> None:
        """Delete one family's stale UDP flows, here or in the network namespace of process `pid`.

        If `ports` is not empty, it must include the port of every stale flow, so that other flows
        can be skipped.  `is_stale` runs in another thread.
        """
        ...

    async def reset_connections(
        self,
        own: Collection[str],
        peers: Collection[str],
        vips: Collection[str] = (),
        *,
        pid: int = 0,
    ) -> None:
        """End the TCP sockets between `own` addresses and `peers`, here or in the namespace of `pid`.

        A connection to one of `vips` counts as one to its backend.
        """
        ...

    async def reset_clients(self, backends: Collection[str]) -> None:
        """End the open TCP connections that conntrack translated to these IPv4 addresses."""
        ...

    async def output(self, *argv: str) -> str:
        """Run a read-only command such as `iptables -S`, and return its standard output."""
        ...

    async def launch(self, *argv: str, timeout_s: float) -> None:
        """Run a command that may take this long.  Raises OSError with its message if it fails."""
        ...

    async def feed(self, text: str, *argv: str) -> str:
        """Run a command with `text` on stdin, where no process list shows it, and return its output."""
        ...

    async def run(self, *argv: str) -> int:
        """Return the exit status of a command whose failure is an answer, such as `iptables -C`."""
        ...

    async def sysctl(self, name: str, value: str) -> None:
        """Write /proc/sys/`name` (slashes); no error if the file does not exist."""
        ...

    async def keep_half_closed(self, *, pid: int = 0) -> None:
        """Track half-closed TCP connections for an hour, here or in the namespace of `pid`.

        Only the kernel's default of a minute is changed, so another setting stays.
        """
        ...

    def hold_port(self, protocol: str, port: int, address: str) -> HeldPort:
        """Bind a port without serving it; the host may lack the address.

        Raises NoSpareFileError, or another OSError if the port is in use.
        """
        ...

    def is_port_served(self, protocol: str, port: int, address: str) -> bool:
        """Whether a program might be using the port.  A cheap check."""
        ...

    def has_ipv6(self) -> bool:
        """Whether this machine has any IPv6 address.  A cheap check."""
        ...

    def links_gone(self) -> AsyncGenerator[str]:
        """Yield the name of each link that is deleted from now on.

        An empty name means that a routing rule was deleted, or that events were missed.
        """
        ...

    def rules_touched(self) -> AsyncGenerator[tuple[str, str]]:
        """Yield (table, chain) wherever firewall rules are added or deleted from now on.

        The chain is empty for a deleted table.  Both are empty if events were missed.
        """
        ...
