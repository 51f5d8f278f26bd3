"""Writes the routing mesh's routes and rules into this host's kernel.

The input is the *plane* (`DataPlane`), the network configuration that the leader sends to this
node.  A *round* is one call of `HostMesh.write`.  *Guards* are the rules that isolate networks.

After a successful round the kernel's state is known, so the next round writes only differences: one
transaction, plus routes if remote tasks changed.  If another program may have changed the kernel's
state, `forget` makes the next round read that state and repair it.
"""

import logging
from collections.abc import Collection, Iterable, Sequence

import msgspec

from swarmd.ingress import firewall
from swarmd.ingress._half_closed import keep_half_closed
from swarmd.ingress._pauses import pause_after
from swarmd.ingress.balance import IPV4, IPV6
from swarmd.ingress.hairpin import BridgePorts, read_ports
from swarmd.ingress.marks import COUNTER_PREFIX, TABLE
from swarmd.ingress.overlay_router import OverlayRouter
from swarmd.ingress.port_reservations import Reservations
from swarmd.ingress.published import NO_PORTS, NONE_TAKEN
from swarmd.ingress.recent_clients import RecentClients
from swarmd.ingress.routes import (
    has_default_route,
    moved_work,
    nobody_lines,
    own_routes,
    route_work,
)
from swarmd.ingress.rules import HostRules
from swarmd.ingress.stale_flows import StalePortFlows
from swarmd.ingress.udp_flows import (
    Outlasting,
    Reachability,
    has_lost,
    leading_rules,
    listed_backends,
    move_idle_flows,
    moved_rules,
    next_zone,
    no_leading,
)
from swarmd.lib.layered import changed_keys
from swarmd.linux.firewall.ruleset import Table, read_table
from swarmd.linux.firewall.table_writer import TableWriter, list_table
from swarmd.model.ids import TaskID
from swarmd.model.network import VNIS
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import BRIDGE_PREFIX, bridge_name
from swarmd.ports import Kernel, Link, Route, Seconds

log = logging.getLogger(__name__)


def _bridge_vnis(links: Iterable[Link]) -> frozenset[int]:
    """Return the VXLAN ids of swarmd's bridges."""
    names = (link.name for link in links if link.kind == "bridge")
    suffixes = (
        name.removeprefix(BRIDGE_PREFIX) for name in names if name.startswith(BRIDGE_PREFIX)
    )
    return frozenset(int(text) for text in suffixes if text.isdecimal() and int(text) < VNIS.stop)


class _Rules(msgspec.Struct, frozen=True):
    """The state that was written to nftables."""

    tables: tuple[Table, ...] = ()
    #: the backends of each UDP port; None if unknown
    ways: Reachability | None = None
    #: conntrack zone for UDP flows whose backend was removed
    zone: int = 0
    #: the VXLAN ids of the networks that these tables guard; see `HostMesh.guarded`
    guarded: frozenset[int] = frozenset()


class HostMesh:
    """Writes the mesh's routes and rules, and reserves its ports, on one host."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._reservations = Reservations(kernel)
        #: the published ports of the last plane
        self.ports = NO_PORTS
        #: how many published ports the last plane changed
        self._changed_port_count = 0
        #: backend address → the name of the connection counter of its current or last service
        self._counter_by_backend: dict[str, str] = {}
        #: the published ports that other programs on this host already use
        self.taken = NONE_TAKEN
        #: the plane whose routes are in the kernel; None if unknown
        self._routed_plane: DataPlane | None = None
        #: the plane whose routes a check should find; an empty one if unknown
        self._expected_plane = DataPlane()
        #: builds the tables; None until the table of an earlier run has been read
        self._tables: HostRules | None = None
        self._recent_clients = RecentClients()
        self._lingering_udp = Outlasting()
        self._stale_flows = StalePortFlows(kernel, IPV4)
        self._rules = _Rules()
        self._writer = TableWriter(kernel)
        self._ipv6_writer = TableWriter(kernel)
        self._router = OverlayRouter(kernel, IPV4)
        self._ipv6_router = OverlayRouter(kernel, IPV6)
        #: the containers that the host's programs must be able to reach
        self._direct_tasks: set[TaskID] = set()
        #: the containers that were added to `_direct_tasks` since the routes were last written
        self._new_direct_tasks: set[TaskID] = set()
        #: the ports of the ingress bridge, as they were last read
        self._bridge_ports = BridgePorts(has_tunnel=False, lines=())
        #: whether the last full check has found an IPv4 default route
        self._has_default_route = True
        self._has_raised_close_timeout = False
        #: why the IPv6 guards are missing; empty if they are not
        self._ipv6_problem = ""
        #: the VXLAN ids of the last plane's networks; None before the first plane
        self._vnis: frozenset[int] | None = None
        #: VXLAN ids of removed networks whose bridges still exist
        self._removed_vnis: frozenset[int] = frozenset()
        #: VXLAN ids of the tasks' networks whose guards are in the kernel
        self.guarded: frozenset[int] = frozenset()
        #: False once a failure of iptables was logged, so that not every check repeats it
        self._has_iptables = True
        #: the plane for which the firewall was last checked
        self._firewall_plane = DataPlane()
        #: whether that check found nothing to change
        self.is_firewall_right = False
        #: descriptions of what a check had to restore after another program changed it
        self.mended: list[str] = []

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that other programs use, and about missing guards."""
        unguarded = (
            "WARNING: this node does not isolate its overlay networks over IPv6. Switch IPv6 off, "
            f"or use a kernel that has nftables for it: {self._ipv6_problem}"
        )
        warnings = [*self._reservations.warnings, *self._reservations.shortage_warnings]
        if self._ipv6_problem:
            warnings.append(unguarded)
        if self._tables and self._tables.has_private_visitors and self.ports.ways:
            warnings.append(
                "WARNING: tasks on nodes before swarmd 0.7 see this node's IPv6 clients at a private "
                "address, because this host has no IPv4 default route. Upgrade all nodes"
            )
        return tuple(warnings)

    @property
    def port_warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that other programs use."""
        return self._reservations.warnings

    @property
    def lacks_ports(self) -> bool:
        """Whether other programs use some published ports."""
        return self._reservations.lacks_ports

    @property
    def rules(self) -> _Rules:
        """What was last written to nftables."""
        return self._rules

    def can_have_more(self) -> bool:
        """Return whether a published port that another program used is free now."""
        return self._reservations.can_have_more()

    def route_directly(self, task_ids: Collection[TaskID]) -> bool:
        """Set the containers to route to, and return whether a full check must add routes.

        See `MeshLoop.route_directly`.
        """
        added = set(task_ids) - self._direct_tasks
        self._direct_tasks = set(task_ids)
        self._new_direct_tasks = self._new_direct_tasks | added
        return bool(added)

    def forget(self, *, rules_too: bool) -> None:
        """Make the next write read the routes from the kernel, and with `rules_too` the rules."""
        self._expected_plane = self._routed_plane or DataPlane()
        self._routed_plane = None
        if rules_too:
            self._writer.forget()
            self._ipv6_writer.forget()
            self._stale_flows.forget()
            self._router.forget()
            self._ipv6_router.forget()

    async def write(self, plane: DataPlane, now: Seconds, *, has_new_ports: bool = False) -> bool:
        """Write the routes and rules for `plane`; return False if the ingress bridge is not ready.

        `has_new_ports` says that a container may have joined that bridge.  Raises OSError.
        """
        await self._update_ports(plane)
        # The backends of each UDP port.  If a backend was removed, its flows need a new conntrack
        # zone, in which they choose another backend (see `udp_flows`).
        udp_backends = self._lingering_udp.ways(self.ports.datagrams, now) if plane.ingress else {}
        zone = self._rules.zone
        if self._rules.ways is None or has_lost(self._rules.ways, udp_backends):
            zone = next_zone(zone, now)
        await self.pause()
        self.taken = await self._reservations.take(self.ports)
        await self._update_removed_vnis(plane)
        guarded = frozenset(network.vni for network in plane.networks if network.is_guarded)
        if self._tables is None:
            await self._stale_flows.read()
            name = f"ip {TABLE}"
            earlier_table = read_table(name, await list_table(self._kernel, name))
            self._tables = HostRules(earlier_table)
        routes: Sequence[Route] = ()
        if self._routed_plane is None:
            routes = await self._kernel.list_routes()
            self._has_default_route = has_default_route(routes)
        if has_new_ports or self._routed_plane is None:
            self._bridge_ports = await self._ingress_ports(plane)
        tables = self._tables.of(
            self.ports,
            self.taken,
            self._removed_vnis,
            bridge_ports=self._bridge_ports.of_containers,
            has_default_route=self._has_default_route,
        )
        rules = _Rules(tables, udp_backends, zone, guarded)
        await self.pause()
        routed_plane = self._routed_plane
        self._routed_plane = None
        if routed_plane is None:
            return await self._write_all(plane, rules, routes)
        # The kernel's routes are known, so only the difference between the planes is written.
        work = moved_work(routed_plane, plane)
        await self._kernel.ip(work.before)
        await self._write_rules(rules)
        await self._kernel.ip(work.after)
        self._routed_plane = plane
        return True

    async def make_hairpins(self) -> None:
        """Enable hairpin mode on the new ports that `write` has found.  Raises OSError."""
        await self._kernel.bridge(self._bridge_ports.lines)

    async def move_idle_flows(self, backends: Collection[str]) -> None:
        """Move idle UDP flows off these removed backends.  Raises OSError."""
        if self._rules.ways:
            await move_idle_flows(self._kernel, backends, self._rules.zone)

    async def forget_stale_flows(self) -> None:
        """Delete the UDP flows that contradict the last write.  Raises OSError."""
        await self._stale_flows.delete(self.ports, self.taken)

    async def forget_closed(self, backends: Collection[str], now: Seconds) -> None:
        """Delete the closed connections to these removed backends, if there may be any.

        Raises OSError.
        """
        by_counter: dict[str, list[str]] = {}
        for address in backends:
            counter_name = self._counter_by_backend.pop(address, "")
            by_counter.setdefault(counter_name, []).append(address)
        tables = self._rules.tables  # the first is the IPv4 table, which has the counters
        self._recent_clients.keep_only(tables[0].counters if tables else ())
        # A backend without a known counter may have had connections.
        used_backends = by_counter.pop("", [])
        for counter_name, addresses in by_counter.items():
            count = await self._kernel.counter(TABLE, counter_name)
            if self._recent_clients.is_used(counter_name, count, now):
                used_backends += addresses
        if used_backends:
            await self._kernel.forget_closed(used_backends)

    async def remove(self) -> None:
        """Remove the mesh's routes and rules, except guards of remaining bridges.  Raises OSError."""
        self.forget(rules_too=False)
        await self.write(DataPlane(), 0)
        await self.open_firewall(DataPlane())
        await self.forget_stale_flows()

    async def open_firewall(self, plane: DataPlane) -> None:
        """Update the iptables rules that let cluster traffic through.  Raises OSError."""
        try:
            listed = await self._kernel.output(*firewall.LIST)
        except OSError as error:
            if self._has_iptables:
                log.warning("could not read the iptables rules", extra={"reason": str(error)})
            self._has_iptables = False
            return
        self._has_iptables = True
        changes = firewall.changes(plane, listed)
        # A missing rule is the work of another program only if the last check found everything in
        # place, and if the rule is not simply new in this plane.
        if (
            self.is_firewall_right
            and firewall.lacks_rules(plane, listed)
            and firewall.lacks_rules(self._firewall_plane, listed)
        ):
            self.mended.append("the firewall rules")
        self._firewall_plane = plane
        self.is_firewall_right = not changes
        for command in changes:
            await self._kernel.output(*command)

    def release_ports(self) -> None:
        """Release all reserved ports; the rules stay."""
        self._reservations.release()

    async def pause(self) -> None:
        """Let the other loops run, if the last plane has changed many ports."""
        await pause_after(self._changed_port_count)

    async def _update_ports(self, plane: DataPlane) -> None:
        """Update the published ports, and note which service's counter each new backend has."""
        old_ways = self.ports.ways
        derived = self.ports.derive(plane)
        changed_ports = changed_keys(old_ways, derived.values)
        self._changed_port_count = len(changed_ports)
        await self.pause()
        self.ports = self.ports.having(derived, changed_ports)
        await self.pause()
        for port in changed_ports:
            if way := self.ports.ways.get(port):
                old_way = old_ways.get(port)
                added_backends = way.targets.addresses
                if old_way and old_way.service_id == way.service_id:
                    added_backends -= old_way.targets.addresses
                self._counter_by_backend.update(
                    dict.fromkeys(added_backends, COUNTER_PREFIX + way.service_id)
                )
        await self.pause()

    async def _update_removed_vnis(self, plane: DataPlane) -> None:
        """Track removed networks that still have a bridge: their containers still need guards."""
        vnis = frozenset(network.vni for network in plane.networks)
        may_have_lost_network = self._vnis is None or bool(self._vnis - vnis)
        # A full check also finds out whether the bridges of removed networks are gone by now.
        is_full_check = self._routed_plane is None
        if may_have_lost_network or (self._removed_vnis and is_full_check):
            self._removed_vnis = _bridge_vnis(await self._kernel.list_links())
        self._vnis = vnis
        self._removed_vnis = self._removed_vnis - vnis

    async def _write_all(self, plane: DataPlane, rules: _Rules, routes: Sequence[Route]) -> bool:
        """Reconcile with the kernel's actual routes; return False if the bridge is not ready."""
        observed = own_routes(routes, await self._kernel.list_rules())
        if not self._bridge_ports.has_tunnel:
            await self._write_rules(rules)
            await self._route_overlays(plane)
            return False
        work = route_work(plane, observed)
        # The entries of the made-up neighbour to which replies are routed (see `marks`).
        placeholder = nobody_lines(plane)
        # A route that the previous plane needed too was there once, so another program deleted it.
        missing = set(work.before)
        if missing and missing.intersection(route_work(self._expected_plane, observed).before):
            self.mended.append("the routes of published ports")
        await self._kernel.ip([*placeholder.neighbours, *work.before])
        await self._kernel.bridge([*placeholder.forwarding, *self._bridge_ports.lines])
        await self._write_rules(rules)
        await self._route_overlays(plane)
        await self._kernel.ip(work.after)
        self._routed_plane = plane
        return True

    async def _route_overlays(self, plane: DataPlane) -> None:
        """Keep the overlays out of the main routing table.  An IPv6 failure becomes a warning."""
        links = await self._kernel.list_links()
        direct = self._direct_tasks | self._new_direct_tasks
        self._new_direct_tasks = set()
        is_repaired = await self._router.write(links, plane, direct)
        try:
            if self._kernel.has_ipv6():
                is_repaired |= await self._ipv6_router.write(links, plane, direct)
        except OSError as error:
            self._ipv6_problem = str(error)
        if is_repaired:
            self.mended.append("the routes of overlay networks")

    async def _write_rules(self, rules: _Rules) -> None:
        """Write the nftables tables, with the rules that move UDP flows.  Raises OSError."""
        old_rules = self._rules

        async def full_flow_rules() -> str:
            if not rules.ways:
                return no_leading()
            listed = await listed_backends(self._kernel)
            return leading_rules(listed, rules.ways, rules.zone, are_ports=True)

        if (rules.ways, rules.zone) == (old_rules.ways, old_rules.zone):
            flow_rules = ""
        elif old_rules.ways and rules.ways:
            flow_rules = moved_rules(old_rules.ways, rules.ways, rules.zone, are_ports=True)
        else:
            flow_rules = await full_flow_rules()
        await self.pause()
        await self._write_ipv6_guards()
        try:
            await self._writer.write(rules.tables, flow_rules, full_flow_rules)
        except OSError:
            self.guarded = frozenset()
            raise
        self._rules = rules
        self.guarded = rules.guarded
        if self.ports.plane.networks and not self._has_raised_close_timeout:
            # The setting exists only once rules have loaded connection tracking.
            self._has_raised_close_timeout = True
            await keep_half_closed(self._kernel)

    async def _write_ipv6_guards(self) -> None:
        """Write the IPv6 guards; a failure becomes a warning, so that IPv4 still works."""
        try:
            if self._tables and self._kernel.has_ipv6():
                await self._ipv6_writer.write([self._tables.ipv6])
        except OSError as error:
            self._ipv6_problem = str(error)
        else:
            self._ipv6_problem = ""

    async def _ingress_ports(self, plane: DataPlane) -> BridgePorts:
        """Read the ingress bridge's ports; without an ingress network, report it as ready."""
        if plane.ingress is None:
            return BridgePorts(has_tunnel=True, lines=())
        try:
            modes = await self._kernel.hairpin_modes(bridge_name(plane.ingress.vni))
        except OSError as error:
            log.debug("no ingress bridge yet", extra={"reason": str(error)})
            return BridgePorts(has_tunnel=False, lines=())
        return read_ports(plane.ingress, modes)
