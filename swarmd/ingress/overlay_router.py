"""Writes the routes that `overlay_routes` plans, for the bridges that exist on the host.

The engine adds a route to the host's main table for each overlay's bridge.  That route would hide
real hosts that have the same addresses, so it is moved to a table of its own.  The host's programs
then no longer reach the containers.  Where they have to, as the engine's `docker-proxy` does, the
container gets a *direct* route to its one address.
"""

import contextlib
import logging
from collections.abc import Collection, Sequence

from swarmd.ingress.balance import IPV4, IPV6, Family
from swarmd.ingress.marks import DIRECT_TABLE, FROM_OUTSIDE
from swarmd.ingress.overlay_routes import (
    build_table,
    has_routes_in_main_table,
    list_bridges,
    plan_routes,
)
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.model.ids import TaskID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.ports import Kernel, Link, Route

log = logging.getLogger(__name__)


class OverlayRouter:
    """Keeps the overlays' routes of one address family out of the host's main table."""

    def __init__(self, kernel: Kernel, family: Family) -> None:
        self._kernel = kernel
        self._family = family
        self._writer = TableWriter(kernel)
        self._writer.forget()
        #: the bridges and the direct addresses of the last write
        self._written_inputs: object = None

    def forget(self) -> None:
        """Make the next write read the nftables table from the kernel."""
        self._writer.forget()

    async def write(
        self, links: Sequence[Link], plane: DataPlane | None, direct: Collection[TaskID] = ()
    ) -> bool:
        """Bring the routes and rules up to date.  Raises OSError.

        `direct` has the ids of the tasks that need a direct route.  `plane`, the leader's network
        configuration for this node, is None until a leader has sent one.  Then only the routes of
        bridges without containers are moved.

        Return True if this was a repair: the inputs were the same as last time, and yet something had to
        be added, so another program must have deleted it.
        """
        is_ipv6 = self._family is IPV6
        routes = await self._kernel.list_routes(is_ipv6=is_ipv6)
        if plane is None and has_routes_in_main_table(routes):
            # Only a plane tells which of those routes are still needed.  So change nothing until the
            # mesh's loop calls this method with one.
            return False
        rules = await self._kernel.list_rules(is_ipv6=is_ipv6)
        bridges = list_bridges(links, self._family)
        direct_addresses = None if plane is None else _direct_addresses(plane, direct, routes)
        work = plan_routes(bridges, routes, rules, self._family, direct_addresses)
        if bridges or work.removals:
            await self._writer.write([build_table(bridges, self._family)])
        await self._ip(work.additions)
        for subnet in work.unused_subnets:
            await self._mark_connections(subnet)
        await self._ip(work.removals)
        previous_inputs = self._written_inputs
        bridge_states = [(bridge.link_index, bridge.address, bridge.is_up) for bridge in bridges]
        self._written_inputs = (bridge_states, direct_addresses)
        # Additions for an unchanged input mean that another program deleted something.
        return previous_inputs == self._written_inputs and bool(work.additions)

    async def _ip(self, lines: Sequence[str]) -> None:
        """Run these lines as one batch of `ip`, for this router's address family."""
        if self._family is IPV4:
            await self._kernel.ip(lines)
        elif lines:
            await self._kernel.feed("\n".join(lines) + "\n", "ip", "-6", "-force", "-batch", "-")

    async def _mark_connections(self, subnet: str) -> None:
        """Mark the connections that are older than the bridge, such as the ssh of `swarm init`."""
        mark = f"{FROM_OUTSIDE:#x}/{FROM_OUTSIDE:#x}"
        update = ("conntrack", "-U", "-f", self._family.name, "-s", subnet, "--mark", mark)
        # The command fails if there is no such connection.  If conntrack is not installed, a
        # client's next packet sets the mark.
        with contextlib.suppress(FileNotFoundError):
            await self._kernel.run(*update)


async def separate_unused_overlays(kernel: Kernel) -> None:
    """Move the routes of overlays without containers out of the main table.  A failure is logged.

    After a reboot, the engine creates the overlays' bridges again, with routes in the main table.
    Those routes cut this host off from real hosts in the same subnets.  This function needs no data
    plane, so it also helps a manager that is still locked, and has to be reached to be unlocked.
    """
    try:
        links = await kernel.list_links()
        families = (IPV4, IPV6) if kernel.has_ipv6() else (IPV4,)
        for family in families:
            if list_bridges(links, family):
                await OverlayRouter(kernel, family).write(links, None)
    except OSError as error:
        log.warning("could not move the routes of overlays", extra={"reason": str(error)})


def _direct_addresses(
    plane: DataPlane, task_ids: Collection[TaskID], routes: Sequence[Route]
) -> set[str]:
    """Return the addresses of those containers of this node that need a direct route.

    These are the containers in `task_ids`.  A daemon that has just started does not know all its
    containers yet, so two more kinds count: those that already have a route, and those that the
    leader lists as standalone.
    """
    # A standalone container appears in the plane as a service that is named after its id.
    standalone_ids = (
        backend.task_id
        for service in plane.services
        if service.name == service.id
        for attachment in service.networks
        for backend in attachment.backends
    )
    task_ids = {*task_ids, *standalone_ids}
    routed = {route.destination for route in routes if route.table == DIRECT_TABLE}
    if not (task_ids or routed):
        return set()
    return {
        address
        for network in plane.networks
        for endpoint in network.task_endpoints()
        if endpoint.node_id == plane.node_id
        for address in endpoint.addresses
        if endpoint.task_id in task_ids or address in routed
    }
