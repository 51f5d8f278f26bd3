"""Writes the routes and rules that `pairs` plans.  They stay while swarmd is stopped."""

from collections.abc import Iterable, Mapping

from swarmd.dataplane.overlay.pairs import (
    TABLE,
    Pairs,
    build_tables,
    find_pairs,
    list_plain_vnis,
    list_switched,
    plan_routes,
    plan_rules,
)
from swarmd.dataplane.overlay.tunnel import Tunnel, link_mtu
from swarmd.linux.firewall.ruleset import removal
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import PEER_TABLE
from swarmd.ports import Kernel, Link


class PairRouter:
    """Leads this node's VXLAN traffic for its partners through the tunnel."""

    def __init__(self, kernel: Kernel, tunnel: Tunnel) -> None:
        self._kernel = kernel
        self._tunnel = tunnel
        #: The pairs as last planned.
        self.pairs = Pairs()
        #: The data paths that the tunnel has reached, or None until the kernel was asked.
        self._proven: set[str] | None = None
        #: Whether any route or rule may exist.
        self._may_exist = False

    def note_proven(self, data_paths: Iterable[str]) -> None:
        """Have the next round switch to the tunnel for these nodes."""
        assert self._proven is not None
        self._proven.update(data_paths)

    async def follow(self, plane: DataPlane, links: Mapping[str, Link]) -> bool:
        """Update the tunnel and what leads to it.  Return True if `links` may be stale now.

        Raises OSError, after which no entry may be written: its frames could leave unencrypted.
        """
        if self._proven is None:
            await self._read_kernel()
        assert self._proven is not None
        pairs = self.pairs = find_pairs(plane, self._proven)
        self._proven = set(pairs.tunnelled)
        if not pairs.partners:
            await self.remove()
            return await self._tunnel.follow(plane, links)
        self._may_exist = True
        is_ipv6 = pairs.family == "ip6"
        rules = await self._kernel.list_rules(is_ipv6=is_ipv6)
        await self._run_ip(plan_rules(pairs, plane.vxlan_port, rules), is_ipv6=is_ipv6)
        writer = TableWriter(self._kernel)
        writer.forget()
        vnis = list_plain_vnis(plane, links)
        await writer.write(build_tables(pairs, plane, vnis, link_mtu(plane, links)))
        has_changed = await self._tunnel.follow(plane, links, pairs.peers)
        routes = await self._kernel.list_routes(is_ipv6=is_ipv6)
        await self._run_ip(plan_routes(pairs, routes, has_link=self._tunnel.is_up), is_ipv6=is_ipv6)
        return has_changed

    async def _read_kernel(self) -> None:
        """Go on where an earlier daemon has stopped, so that a restart switches no pair back."""
        proven: set[str] = set()
        for is_ipv6 in self._list_families():
            rules = await self._kernel.list_rules(is_ipv6=is_ipv6)
            if any(rule.table == PEER_TABLE for rule in rules):
                self._may_exist = True
                proven |= list_switched(await self._kernel.list_routes(is_ipv6=is_ipv6))
        self._proven = proven

    async def remove(self) -> None:
        """Remove all routes and rules.  Raises OSError."""
        if self._proven is None:
            await self._read_kernel()
        if not self._may_exist:
            return
        tables = (f"{family} {TABLE}" for family in ("ip", "ip6", "bridge"))
        await self._kernel.nft("".join(map(removal, tables)))
        for is_ipv6 in self._list_families():
            routes = await self._kernel.list_routes(is_ipv6=is_ipv6)
            rules = await self._kernel.list_rules(is_ipv6=is_ipv6)
            lines = (*plan_routes(Pairs(), routes, has_link=False), *plan_rules(Pairs(), 0, rules))
            await self._run_ip(lines, is_ipv6=is_ipv6)
        self._may_exist = False

    def _list_families(self) -> tuple[bool, ...]:
        """Return the values of `is_ipv6`.  A kernel without IPv6 refuses to list its rules."""
        return (False, True) if self._kernel.has_ipv6() else (False,)

    async def _run_ip(self, lines: Iterable[str], *, is_ipv6: bool) -> None:
        if text := "".join(f"{line}\n" for line in lines):
            await self._kernel.feed(text, "ip", "-6" if is_ipv6 else "-4", "-force", "-batch", "-")
