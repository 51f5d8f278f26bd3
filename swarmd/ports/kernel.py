"""The kernel's network: links, routes, rules and held ports."""

from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from typing import Protocol


class HeldPort(Protocol):
    """A reserved port, which other programs cannot bind."""

    def close(self) -> None:
        """Release the port."""
        ...


class Kernel(Protocol):
    """Links, routes and rules of this machine and of its containers' network namespaces.

    Every method raises OSError with the tool's error message.
    """

    async def nft(self, text: str, *, pid: int = 0) -> None:
        """One atomic nftables transaction, here or in the network namespace of process `pid`."""
        ...

    async def nft_each(
        self, text: str, pids: Sequence[int], table: str = ""
    ) -> Mapping[int, Mapping[str, int]]:
        """`nft`, then `container_counters` if `table` is given, at less cost.

        Leaves out the processes where that did not succeed.  Retry them with `nft`, which reports errors.
        """
        ...

    def release_namespaces(self) -> None:
        """Close what is kept open in containers.  Call when one ends, so that its devices can go."""
        ...

    async def touched(self, pids: Collection[int]) -> Collection[int]:
        """The pids in whose namespace another program changed nftables since `nft`; 0 = the host.

        `pids` are all processes whose namespaces are of interest; those that are gone are left out.
        Each change is reported once.
        """
        ...

    async def counters(self, table: str) -> Mapping[str, int]:
        """Packets by named counter in one of the host's IPv4 tables; empty without the table."""
        ...

    async def counter(self, table: str, name: str) -> int | None:
        """One of `counters`, at less cost; None if it is missing or the kernel refuses the query."""
        ...

    async def container_counters(
        self, table: str, pids: Collection[int]
    ) -> Mapping[int, Mapping[str, int]]:
        """`counters` in the namespace of each process; those that are gone are left out."""
        ...

    async def ip(self, lines: Sequence[str]) -> None:
        """`ip -force -batch`: all lines are tried; raises if one failed."""
        ...

    async def bridge(self, lines: Sequence[str]) -> None:
        """`bridge -force -batch`, likewise.  `fdb del … master` may name an address that aged out."""
        ...

    async def entries(self, neighbours: Sequence[str], forwarding: Sequence[str]) -> None:
        """`ip(neighbours)`, then `bridge(forwarding)`, at less cost."""
        ...

    async def hairpin_modes(self, bridge: str) -> Mapping[str, bool]:
        """The ports of a bridge, and whether each is in hairpin mode; raises without the bridge."""
        ...

    async def forget_closed(self, backends: Collection[str]) -> None:
        """Delete the closed TCP connections that conntrack translated to these IPv4 addresses."""
        ...

    async def output(self, *argv: str) -> str:
        """Standard output of a read-only command (`ip -j link`, `nft list ...`)."""
        ...

    async def feed(self, text: str, *argv: str) -> str:
        """Standard output of a command that gets `text` on stdin, hidden from process lists."""
        ...

    async def run(self, *argv: str) -> int:
        """Exit status of a command whose failure is an answer (`iptables -C ...`)."""
        ...

    async def sysctl(self, name: str, value: str) -> None:
        """Write /proc/sys/`name` (slashes); no error if the file does not exist."""
        ...

    def hold_port(self, protocol: str, port: int, *, is_ipv6: bool = False) -> HeldPort:
        """Bind a port of all addresses of a family without serving it.  OSError if it is in use."""
        ...

    def is_port_served(self, protocol: str, port: int, *, is_ipv6: bool = False) -> bool:
        """Whether a program might be using the port.  A cheap check."""
        ...

    def has_ipv6(self) -> bool:
        """Whether this machine has any IPv6 address.  A cheap check."""
        ...

    def links_gone(self) -> AsyncGenerator[str, None]:
        """Names of links deleted from now on; empty for a routing rule or for missed events."""
        ...

    def rules_touched(self) -> AsyncGenerator[tuple[str, str], None]:
        """(table, chain) where firewall rules are added or deleted from now on.

        The chain is empty for a deleted table.  Both are empty if events were missed.
        """
        ...
