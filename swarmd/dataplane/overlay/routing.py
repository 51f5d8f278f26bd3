"""Routes traffic between the segments of an overlay (`model.networking.segments`).

An overlay with several subnets has one *segment*, with its own bridge, for each subnet.  This
module writes the host's rules for such overlays.  It also writes routes into containers: those to
the other segments, and the default route where the engine chooses a wrong one.  The input is the
*plane* (`DataPlane`), the network configuration that the leader sends to this node.

The sender's host routes a packet to the receiver's segment, so requests and replies take different
paths.  These packets are therefore exempt from connection tracking, which also keeps the engine
from masquerading them.  A mark lets them pass the engine's isolation of bridges.
"""

import asyncio
import contextlib
import logging
from collections.abc import Container, Iterator, Sequence
from typing import NamedTuple

from swarmd.dataplane.overlay.observed import Observed
from swarmd.dataplane.overlay.subnet_conflicts import clash
from swarmd.lib.bell import Bell, Broadcast
from swarmd.lib.repairs import Pace
from swarmd.linux.firewall.ruleset import Chain, Table, hook
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.model.ids import TaskID
from swarmd.model.network import Segment, segment_index
from swarmd.model.networking.dataplane import DataPlane, LocalTask, PlaneNetwork
from swarmd.model.networking.devices import ACCEPT_ROUTED, NETWORK_LABEL, ROUTED_MARK, bridge_name
from swarmd.model.networking.segments import gateways, without_segment
from swarmd.ports import MAIN_TABLE, Kernel, Route, Seconds

log = logging.getLogger(__name__)

#: The interval at which containers' routes are written again.  It grows if that is slow.
PERIOD_S: Seconds = 5.0
_USER_CHAIN = "DOCKER-USER"


def rules(plane: DataPlane, refused: Container[int] = ()) -> Table:
    """Return the table that marks traffic between segments and isolates them from other networks.

    `refused` has the VXLAN ids of segments whose subnets this host uses for something else.
    """
    networks = {network.segments: network for network in plane.networks if network.segments}
    table = Table("inet swarmd_segments")
    if not networks:
        return table
    marking = tuple(rule for segments in networks for rule in _marking_rules(segments))
    isolating = tuple(
        rule for network in networks.values() for rule in _guard_rules(network, refused)
    )
    return table.having(
        [
            Chain("routed", marking, hook("filter", "prerouting", -300)),
            Chain("guard", isolating, hook("filter", "forward", -10)),
        ]
    )


def _format_bridge_set(segments: Sequence[Segment]) -> str:
    return "{ " + ", ".join(f'"{bridge_name(segment.vni)}"' for segment in segments) + " }"


def _marking_rules(segments: Sequence[Segment]) -> Iterator[str]:
    for subnets in zip(*(segment.subnets for segment in segments), strict=True):
        family = "ip6" if ":" in subnets[0] else "ip"
        for subnet in subnets:
            others = ", ".join(other for other in subnets if other != subnet)
            yield (
                f"{family} saddr {subnet} {family} daddr {{ {others} }} iifname {_format_bridge_set(segments)} "
                f"fib daddr type != local notrack meta mark set {ROUTED_MARK:#x}"
            )


def _guard_rules(network: PlaneNetwork, refused: Container[int]) -> Iterator[str]:
    """Yield the rules that isolate a network's segments.

    They are needed because an engine that filters with nftables is told to leave these bridges
    open.
    """
    bridges = _format_bridge_set(network.segments)
    inward = f"oifname {bridges} iifname != {bridges}"
    outward = f"iifname {bridges} oifname != {bridges}"
    if network.is_encrypted:
        # A container that has no routes yet sends through the bridge of another network.
        own_subnets = (
            segment.subnets for segment in network.segments if segment.vni not in refused
        )
        for subnets in zip(*own_subnets, strict=True):
            family = "ip6" if ":" in subnets[0] else "ip"
            yield f"{family} daddr {{ {', '.join(subnets)} }} oifname != {bridges} drop"
    if network.is_internal:
        yield f"{outward} drop"
    else:
        # While a bridge is down, the host's default route would carry its packets in clear text.
        yield f"meta mark {ROUTED_MARK:#x} {outward} drop"
        yield f"{inward} ct state established,related accept"
        yield f"{inward} ct status dnat accept"
    yield f"{inward} drop"


def refused_segments(plane: DataPlane, observed: Observed) -> set[int]:
    """Return the VXLAN ids of the segments that this node refuses because their subnets clash."""
    created = {network.labels.get(NETWORK_LABEL) for network in observed.networks}
    missing = (n for n in plane.networks if n.segments and n.id not in created)
    return {network.vni for network in missing if clash(plane, network, observed)}


async def write_rules(kernel: Kernel, plane: DataPlane, observed: Observed) -> None:
    """Write the host's rules, or remove them with the engine's last segments.  Raises OSError."""
    table = rules(plane, refused_segments(plane, observed))
    if table.is_empty and all(
        without_segment(network.name) == network.name for network in observed.networks
    ):
        return
    writer = TableWriter(kernel)
    writer.forget()
    await writer.write([table])
    # `ingress.firewall` has the same rule for IPv4.
    has_ipv6_segments = any(
        network.segments and len(network.subnets) > 1 for network in plane.networks
    )
    # Without ip6tables, no such rules block the traffic.
    with contextlib.suppress(FileNotFoundError):
        for chain in (_USER_CHAIN, "FORWARD"):
            rule = ACCEPT_ROUTED.split()
            # `Kernel.run` returns the exit status, which is 0 if the rule exists.
            rule_exists = await kernel.run("ip6tables", "-w", "-C", chain, *rule) == 0
            if rule_exists and not has_ipv6_segments:
                await kernel.run("ip6tables", "-w", "-D", chain, *rule)
            elif has_ipv6_segments and not rule_exists:
                with contextlib.suppress(OSError):  # the chain does not exist
                    listed = await kernel.output("ip6tables", "-w", "-S", chain)
                    number = str(_rule_number(chain, listed))
                    await kernel.run("ip6tables", "-w", "-I", chain, number, *rule)


def _rule_number(chain: str, listed: str) -> int:
    """Return the position after an administrator's rules in DOCKER-USER, and before the engine's."""
    existing = [line.removeprefix(f"-A {chain} ") for line in listed.splitlines()[1:]]
    # iptables numbers its rules from 1.
    if chain == _USER_CHAIN:
        if "-j RETURN" in existing:
            return existing.index("-j RETURN") + 1
        return len(existing) + 1
    jump = f"-j {_USER_CHAIN}"
    if jump in existing:
        return existing.index(jump) + 2  # just after the jump
    return 1


class _DefaultRoute(NamedTuple):
    """A container's IPv4 default route through the ingress network."""

    gateway: str
    source: str
    #: The gateways that the engine may have chosen instead, which must be replaced.
    replaces: frozenset[str]
    #: The smallest MTU that the task's own networks ask for, or 0 if none does.
    mtu: int


class _Routes(NamedTuple):
    """The wanted routes of one container."""

    pid: int
    #: The `ip` lines for the routes to other segments.
    lines: str
    default: _DefaultRoute | None


def _plan_routes(plane: DataPlane, task: LocalTask) -> _Routes | None:
    # IPv4 goes first, because `ip` stops at the first failure and a container may have IPv6
    # disabled.
    lines = "".join(sorted(_segment_lines(plane, task), key=lambda line: ":" in line))
    default = _default_route(plane, task)
    return _Routes(task.pid, lines, default) if lines or default else None


def _segment_lines(plane: DataPlane, task: LocalTask) -> Iterator[str]:
    """Yield `ip` lines for a container's routes to the other segments of its networks.

    `src` makes the first line fail in any other namespace, in case the process id was reused.
    """
    for network in plane.networks:
        if network.segments and (addresses := task.addresses.get(network.id)):
            own_index = segment_index(network.segments, addresses[0])
            own_gateways = gateways(network, plane.node_id)[own_index]
            for segment in (*network.segments[:own_index], *network.segments[own_index + 1 :]):
                for subnet, gateway in zip(segment.subnets, own_gateways, strict=False):
                    source = "" if ":" in subnet else f" src {addresses[0]}"
                    yield f"route replace {subnet} via {gateway}{source}\n"


def _default_route(plane: DataPlane, task: LocalTask) -> _DefaultRoute | None:
    """Return the default route of a task in the ingress network, or None to keep the engine's."""
    ingress = plane.ingress
    if ingress is None or ingress.is_internal:
        return None
    task_addresses = task.addresses.get(ingress.id)
    if not task_addresses:
        return None
    networks = [network for network in plane.networks if network.id in task.addresses]
    mtus = (network.mtu for network in networks if network.mtu and not network.is_ingress)
    mtu = min(mtus, default=0)
    wrong_gateways = _list_wrong_gateways(plane, task, networks)
    node_addresses = ingress.node_addresses(plane.node_id)
    if not (node_addresses and (wrong_gateways or mtu)):
        return None
    gateway = node_addresses[0]
    return _DefaultRoute(gateway, task_addresses[0], frozenset(wrong_gateways) - {gateway}, mtu)


def _list_wrong_gateways(
    plane: DataPlane, task: LocalTask, networks: Sequence[PlaneNetwork]
) -> list[str]:
    """Return the gateways that an engine may choose, although replies would be lost there.

    Engines prefer a dual-stack network whatever its priority, and before version 28 they choose by
    name.  Some are not told that a network is internal (`quirks`).
    """
    needs_ingress = _needs_ingress_route(task)
    return [
        address
        for network in networks
        if network.is_internal or (needs_ingress and not network.is_ingress)
        for addresses in gateways(network, plane.node_id)
        for address in addresses
    ]


def _needs_ingress_route(task: LocalTask) -> bool:
    """Whether the task's default route must lead through the ingress network.

    A UDP server replies from its address on the route, and the mesh's clients would not recognize
    any other.  A UDP port in host mode needs the engine's route for the same reason.
    """
    has_udp_port = any(port.protocol == "udp" for port in task.mesh_ports)
    return has_udp_port and "udp" not in dict(task.host_ports)


class RouteLoop:
    """Writes routes into containers, whose default route may lead to another network."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._plane = DataPlane()
        self._tasks: Sequence[LocalTask] = ()
        #: The routes of each container that needs some.
        self._wanted: dict[TaskID, _Routes] = {}
        #: The routes that were last written into each container, with or without success.
        self._attempted: dict[TaskID, _Routes] = {}
        self._wakeup = Bell()
        self._routes_written = Broadcast()

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane."""
        self._plane = plane
        self.follow_tasks(self._tasks)

    def follow_tasks(self, tasks: Sequence[LocalTask]) -> None:
        """Set all running containers of this node that are in cluster networks."""
        self._tasks = tasks
        all_may_need_routes = any(
            n.segments or n.is_internal or n.mtu for n in self._plane.networks
        )
        routed_tasks = tasks if all_may_need_routes else filter(_needs_ingress_route, tasks)
        self._wanted = {
            task.task_id: routes
            for task in routed_tasks
            if (routes := _plan_routes(self._plane, task))
        }
        if self._wanted != self._attempted:
            self._wakeup.ring()

    async def written(self, task_id: TaskID) -> None:
        """Wait until a running container's routes were written, or that failed."""
        while self._wanted.get(task_id) != self._attempted.get(task_id):
            await self._routes_written.wait()

    async def run(self) -> None:
        """Keep the routes in place until cancelled."""
        now = asyncio.get_running_loop().time
        repair_at = now()
        pace = Pace(PERIOD_S)
        while True:
            started_at = now()
            wanted = self._wanted
            for task_id, routes in wanted.items():
                if started_at >= repair_at or self._attempted.get(task_id) != routes:
                    await self._write(task_id, routes)
            if started_at >= repair_at:
                repair_at = now() + pace.pause_after(now() - started_at)
            self._attempted = wanted
            self._routes_written.notify()
            if wanted == self._wanted:
                await self._wakeup.wait(max(0.0, repair_at - now()) if wanted else None)

    async def _write(self, task_id: TaskID, routes: _Routes) -> None:
        ip = "nsenter", "-t", str(routes.pid), "-n", "--", "ip"
        if routes.lines:
            with _logging_failure(task_id):
                await self._kernel.feed(routes.lines, *ip, "-batch", "-")
        if routes.default:
            with _logging_failure(task_id):
                if line := await self._correct_default(routes.default, routes.pid):
                    await self._kernel.feed(line, *ip, "-batch", "-")

    async def _correct_default(self, wanted: _DefaultRoute, pid: int) -> str:
        """Return the `ip` line that corrects a container's default route, or "" if it is right.

        A route that the container has set itself stays.  Otherwise a VPN's traffic would leave in
        clear text.
        """
        gateway = _default_gateway(await self._kernel.list_routes(pid=pid))
        if gateway != wanted.gateway and gateway not in wanted.replaces:
            return ""
        line = f"route replace default via {wanted.gateway} src {wanted.source}"
        links = await self._kernel.list_links(pid=pid) if wanted.mtu else ()
        if any(wanted.source in link.addresses and wanted.mtu < link.mtu for link in links):
            return f"{line} mtu {wanted.mtu}\n"
        return "" if gateway == wanted.gateway else f"{line}\n"


def _default_gateway(routes: Sequence[Route]) -> str:
    defaults = (
        route for route in routes if (route.table, route.destination) == (MAIN_TABLE, "default")
    )
    return next((route.gateway for route in defaults), "")


@contextlib.contextmanager
def _logging_failure(task_id: TaskID) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        extra = {"task": task_id, "reason": str(error)}
        log.info("could not write a container's routes", extra=extra)
