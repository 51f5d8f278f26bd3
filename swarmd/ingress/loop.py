"""Reconciles the host's mesh with the newest data plane: rules, routes and the firewall.

A change of the plane is written at once, as a difference.  A full check runs every few seconds, and
whenever another program may have changed something.
"""

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping

from swarmd.ingress.balance import ipv4
from swarmd.ingress.host import HostMesh
from swarmd.ingress.ipv6_relay.loop import RelayLoop
from swarmd.ingress.listing import listed_tables
from swarmd.ingress.marks import COUNTER_PREFIX, TABLE
from swarmd.ingress.published import sources
from swarmd.lib.bell import Bell
from swarmd.lib.repairs import Pace, Repairs
from swarmd.lib.settled import Settled
from swarmd.model.ids import NetworkID, ServiceID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_diff import changed_services
from swarmd.ports import Kernel, Seconds

log = logging.getLogger(__name__)

#: Interval of full checks; longer if they are slow.
PERIOD_S = 5.0
#: Retry interval for ports that other programs use.
FREED_S = 1.0
#: Pause after a round that could not do all it should.
AGAIN_S = 2.0
#: Longest pause after a round that read the kernel.
REST_S = 0.25
#: Longest time that the creation of a network waits for its guards.
GUARDS_S = 1.0
_WHO = "published ports"


class MeshLoop:
    """The routing mesh of one node."""

    def __init__(
        self, kernel: Kernel, *, period_s: Seconds = PERIOD_S, repairs: Repairs | None = None
    ) -> None:
        self._kernel, self._pace = kernel, Pace(period_s)
        self._repairs = repairs or Repairs()
        self._host = HostMesh(kernel)
        #: has a loop of its own
        self.relaying = RelayLoop(kernel)
        self._plane: DataPlane | None = None
        #: that all was right for at the end of a round
        self._kept: DataPlane | None = None
        self._bell = Bell()
        self._settled = Settled()
        #: everything is to be looked at; on the loop's clock also when the period is over
        self._is_look_due = True
        self._look_at: Seconds = 0.0
        self._has_new_ports = False

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that this node does not serve."""
        return (*self._host.warnings, *self.relaying.warnings)

    @property
    def port_warnings(self) -> tuple[str, ...]:
        """Those of the warnings that concern IPv4 clients."""
        return self._host.port_warnings

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane, which must exclude backends known to be dead."""
        before, self._plane = self._plane, plane
        if before is None or not _has_same_mesh(before, plane):
            self._settled.tell()
            self._bell.ring()

    def resync(self) -> None:
        """Request a full check, such as after a new bridge or a restart of the engine."""
        self._is_look_due = True
        self._bell.ring()

    def container_started(self) -> None:
        """Look for new ports on the ingress bridge in the next round, which adds their backends."""
        self._has_new_ports = True

    async def settled(self) -> None:
        """Wait, without a timeout, until the newest data plane is written."""
        await self._settled.wait()

    async def guarded(self) -> frozenset[int]:
        """The VXLAN ids of the networks whose guards are in the kernel.  Waits briefly for new ones."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(GUARDS_S):
                await self.settled()
        return self._host.guarded

    async def connection_counts(self) -> dict[ServiceID, int]:
        """How many connections have entered through each service's published ports on this node.

        A UDP flow counts as one connection.  A port without backends counts none, unless it wakes its
        service.  The totals survive restarts of swarmd, but restart at zero if the table is deleted.
        Raises OSError.
        """
        return {
            ServiceID(name.removeprefix(COUNTER_PREFIX)): packets
            for name, packets in (await self._kernel.counters(TABLE)).items()
            if name.startswith(COUNTER_PREFIX)
        }

    async def move_idle_flows(self, backends: Collection[str]) -> None:
        """Move idle UDP flows off these removed backends.  Call after `settled`."""
        try:
            await self._host.move_idle_flows(backends)
        except OSError as error:
            log.warning("could not move UDP flows off stopped tasks", extra={"reason": str(error)})

    async def forget_closed(self, backends: Mapping[str, NetworkID]) -> None:
        """Delete the closed TCP connections of removed backends (`linux.conntrack`).

        `backends` has the network of each address.  Call after `settled`.
        """
        ingress = self._plane and self._plane.ingress
        if found := ipv4(a for a, network in backends.items() if ingress and network == ingress.id):
            try:
                await self._host.forget_closed(found, asyncio.get_running_loop().time())
            except OSError as error:
                log.warning(
                    "could not delete the closed connections of stopped tasks",
                    extra={"reason": str(error)},
                )

    async def run(self) -> None:
        """Keep the mesh up to date until cancelled; its rules and routes stay afterwards."""
        loop = asyncio.get_running_loop()
        pause_s = None if self._plane is None else 0.0
        try:
            while True:
                await self._rest(pause_s)
                if self._plane is not None:
                    is_look, self._is_look_due = self._is_look_due, False
                    began, is_costly = loop.time(), self._has_new_ports
                    is_look = is_look or began >= self._look_at
                    if await self._round(self._plane, is_look=is_look):
                        if is_look:
                            now = loop.time()
                            self._look_at = now + self._pace.pause_after(now - began)
                        pause_s = max(0.0, self._look_at - loop.time())
                    else:
                        self._is_look_due = True
                        pause_s = AGAIN_S
                    if is_look or is_costly:
                        await asyncio.sleep(min(loop.time() - began, REST_S))
        finally:
            self._host.release_ports()

    async def _rest(self, pause_s: Seconds | None) -> None:
        """Until there is news, the pause is over, or a program gives up a port that is published."""
        while self._host.lacks_ports and pause_s:
            step = min(pause_s, FREED_S)
            if await self._bell.wait(step) or self._host.can_have_more():
                return
            pause_s -= step
        await self._bell.wait(pause_s)

    async def _round(self, plane: DataPlane, *, is_look: bool) -> bool:
        """False if not all is as it should be."""
        number = self._settled.begin()
        has_new_ports, self._has_new_ports = self._has_new_ports, False
        is_known = self._kept is not None and _has_same_mesh(self._kept, plane)
        self._kept, self._host.mended = None, []
        self._host.is_firewall_right = self._host.is_firewall_right and is_known
        try:
            is_touched = is_look and bool(await self._kernel.touched((0,)))
            if is_look:
                self._host.forget(rules_too=is_touched)
            found = await self._listed() if is_touched and is_known else None
            rules = self._host.rules
            is_whole = await self._host.write(plane, asyncio.get_running_loop().time())
            self._settled.end(number)
            self.relaying.follow(self._host.ports, self._host.taken, is_look=is_look)
            if is_look:
                await self._host.open_firewall(plane)
            elif has_new_ports:
                await self._host.make_hairpins(plane)
            # The wanted rules also change when a bridge goes, a program frees a port, or UDP flows expire.
            if found is not None and rules == self._host.rules and found != await self._listed():
                self._host.mended.append("the rules of published ports")
        except OSError as error:
            log.warning(
                "could not update the routing mesh, trying again", extra={"reason": str(error)}
            )
            self._repairs.ended(_WHO, f"{_WHO} could not be updated: {error}")
            return False
        if is_look and is_known:
            now = asyncio.get_running_loop().time()
            self._repairs.repaired(dict.fromkeys(self._host.mended), now)
        self._repairs.ended(_WHO)
        self._kept = plane if is_whole else None
        return is_whole

    async def _listed(self) -> str:
        """The same for the same rules; a table that is not there has none."""
        return await listed_tables(self._kernel, ("ip", "bridge"))


def _has_same_mesh(old: DataPlane, new: DataPlane) -> bool:
    """Services that publish nothing change none of it."""
    gone, come = (list(sources(one)) for one in changed_services(old, new))
    return gone == come and _concern(old) == _concern(new)


def _concern(plane: DataPlane) -> tuple[object, ...]:
    """What else of a plane the mesh is made of."""
    networks = [(n.id, n.vni, n.subnets, n.node_addresses(plane.node_id)) for n in plane.networks]
    return plane.node_id, plane.nodes, networks, plane.ingress, plane.vxlan_port


async def leave(kernel: Kernel) -> None:
    """Remove the mesh from this node: what carries our name, mark, preference or protocol.

    Networks that still exist keep their guards, so remove them first.  Raises OSError if the kernel
    refuses.
    """
    await HostMesh(kernel).remove()
    await RelayLoop(kernel).remove()
