"""Keeps this host's routing mesh up to date: its nftables rules, routes and firewall.

The routing mesh makes a published port answer on every node.  It is built from the *plane*
(`DataPlane`), the network configuration that the leader sends to this node.  The loop also writes
the *guards*, which are the nftables rules that isolate the networks from one another.

A *round* is one pass of the loop.  When the plane changes, a round writes only the difference, at
once.  A *full check* is a round that also reads the kernel's state and repairs it.  A full check
runs every few seconds, and whenever another program may have changed something.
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
from swarmd.ingress.overlay_router import separate_unused_overlays
from swarmd.lib.bell import Bell
from swarmd.lib.repairs import Pace, Repairs
from swarmd.lib.settled import Settled
from swarmd.model.ids import NetworkID, ServiceID, TaskID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.dataplane_diff import changed_services
from swarmd.ports import Kernel, Seconds
from swarmd.ports.kernel import IdleRelay

log = logging.getLogger(__name__)

#: The interval between full checks.  It grows if the checks are slow.
PERIOD_S = 5.0
#: While another program uses a published port, the loop tests at this interval whether it is free.
FREED_S = 1.0
#: The delay before the retry of a round that failed or was incomplete.
AGAIN_S = 2.0
#: After a round that read the kernel, the loop rests as long as the round took, but at most this.
REST_S = 0.25
#: The longest time that the creation of a network waits for the rules that isolate it.
GUARDS_S = 1.0
_COMPONENT = "published ports"


class MeshLoop:
    """The routing mesh of one node."""

    def __init__(
        self,
        kernel: Kernel,
        *,
        period_s: Seconds = PERIOD_S,
        repairs: Repairs | None = None,
        idle_relay: IdleRelay | None = None,
    ) -> None:
        self._kernel = kernel
        self._full_check_interval = Pace(period_s)
        self._repairs = repairs or Repairs()
        self._host = HostMesh(kernel)
        #: the IPv6 relay, which has a loop of its own
        self.relaying = RelayLoop(kernel, idle_relay)
        self._plane: DataPlane | None = None
        #: the plane that the last round wrote completely
        self._converged_plane: DataPlane | None = None
        self._wakeup = Bell()
        #: counts the changes of the plane, so that `settled` can wait until they are written
        self._write_progress = Settled()
        #: whether a full check was requested
        self._is_full_check_due = True
        #: when the next periodic full check is due, on the event loop's clock
        self._full_check_at: Seconds = 0.0
        #: whether a container has started, whose port on the ingress bridge needs rules and a mode
        self._has_new_ports = False

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that this node does not serve."""
        return (*self._host.warnings, *self.relaying.warnings)

    @property
    def port_warnings(self) -> tuple[str, ...]:
        """The warnings about ports that other programs use on IPv4 addresses."""
        return self._host.port_warnings

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane, which must exclude backends known to be dead."""
        before = self._plane
        self._plane = plane
        if before is None or not _has_same_mesh(before, plane):
            self._write_progress.tell()  # One more change has to be written.
            self._wakeup.ring()

    def resync(self) -> None:
        """Request a full check, such as after a new bridge or a restart of the engine."""
        self._is_full_check_due = True
        self._wakeup.ring()

    def route_directly(self, task_ids: Collection[TaskID]) -> None:
        """Set the containers that the host's programs reach, such as the engine's `docker-proxy`.

        A container keeps its route for as long as it has its address.
        """
        if self._host.route_directly(task_ids):
            self.resync()

    def container_started(self, network_ids: Collection[NetworkID]) -> None:
        """Look for the port of a new container in these networks, if it is on the ingress bridge."""
        ingress = self._plane and self._plane.ingress
        if ingress and ingress.id in network_ids:
            self._has_new_ports = True
            self._wakeup.ring()

    async def settled(self) -> None:
        """Wait, without a timeout, until the newest data plane is written."""
        await self._write_progress.wait()

    async def guarded(self) -> frozenset[int]:
        """Return the VXLAN ids of the networks whose guards are in the kernel.

        This waits up to GUARDS_S for the newest plane to be written.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(GUARDS_S):
                await self.settled()
        return self._host.guarded

    async def connection_counts(self) -> dict[ServiceID, int]:
        """Return the number of connections to each service's published ports on this node.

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
        """Delete the closed TCP connections of removed backends (`linux.networking.conntrack`).

        `backends` has the network of each address.  Call after `settled`.
        """
        ingress = self._plane and self._plane.ingress
        addresses = ipv4(
            address for address, network in backends.items() if ingress and network == ingress.id
        )
        if addresses:
            try:
                await self._host.forget_closed(addresses, asyncio.get_running_loop().time())
            except OSError as error:
                log.warning(
                    "could not delete the closed connections of stopped tasks",
                    extra={"reason": str(error)},
                )

    async def run(self) -> None:
        """Keep the mesh up to date until cancelled; its rules and routes stay afterwards."""
        pause_s: Seconds | None = 0.0
        try:
            while True:
                await self._wait_for_work(pause_s)
                if self._plane is None:
                    pause_s = None
                    await separate_unused_overlays(self._kernel)
                else:
                    pause_s = await self._run_round(self._plane)
        finally:
            self._host.release_ports()

    async def _run_round(self, plane: DataPlane) -> Seconds:
        """Reconcile once, with a full check if one is due; return the time until the next round."""
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        is_full_check = self._is_full_check_due or began_at >= self._full_check_at
        self._is_full_check_due = False
        reads_kernel = is_full_check or self._has_new_ports
        is_complete = await self._reconcile(plane, is_full_check=is_full_check)
        if is_complete:
            if is_full_check:
                now = loop.time()
                self._full_check_at = now + self._full_check_interval.pause_after(now - began_at)
            pause_s = max(0.0, self._full_check_at - loop.time())
        else:
            self._is_full_check_due = True
            pause_s = AGAIN_S  # Retry soon.
        if reads_kernel:
            # Reading the kernel is costly, so rest briefly even if more work is waiting.
            await asyncio.sleep(min(loop.time() - began_at, REST_S))
        return pause_s

    async def _wait_for_work(self, pause_s: Seconds | None) -> None:
        """Wait for a change, the end of the pause, or another program to free a published port."""
        # No event tells that another program has freed a port, so poll every `FREED_S`.
        while self._host.lacks_ports and pause_s:
            step_s = min(pause_s, FREED_S)
            if await self._wakeup.wait(step_s):
                return
            is_port_freed = self._host.can_have_more()
            if is_port_freed:
                return
            pause_s -= step_s
        await self._wakeup.wait(pause_s)

    async def _reconcile(self, plane: DataPlane, *, is_full_check: bool) -> bool:
        """Write the plane, and in a full check repair drift; return False if it needs a retry."""
        generation = self._write_progress.begin()
        has_new_ports = self._has_new_ports
        self._has_new_ports = False
        converged = self._converged_plane
        is_same_mesh = converged is not None and _has_same_mesh(converged, plane)
        self._converged_plane = None
        # `HostMesh` adds a description to this list for each thing that it repairs.
        self._host.mended = []
        if converged is None:
            self._host.is_firewall_right = False
        try:
            # Has another program written to nftables?  Pid 0 stands for the host's namespace.
            has_foreign_writes = is_full_check and bool(await self._kernel.touched((0,)))
            if is_full_check:
                # Drop the cached state, so that `write` reads the kernel's actual state.
                self._host.forget(rules_too=has_foreign_writes)
            # Comparing the listings before and after the write reveals another program's change
            # only if the wanted rules have stayed the same.
            listing_before = (
                await self._list_rules() if has_foreign_writes and is_same_mesh else None
            )
            rules_before = self._host.rules
            is_complete = await self._host.write(
                plane, asyncio.get_running_loop().time(), has_new_ports=has_new_ports
            )
            self._write_progress.end(generation)
            await self._host.pause()  # Let the daemon's other loops run.
            if has_foreign_writes:
                self.relaying.forget_flows()
            ports_used_by_others = self._host.taken
            self.relaying.follow(self._host.ports, ports_used_by_others, is_look=is_full_check)
            if is_full_check:
                await self._host.open_firewall(plane)
            elif has_new_ports:
                await self._host.make_hairpins()
            await self._host.forget_stale_flows()
            # A changed listing counts as a repair only if our own rules are still the same.  They
            # can change without a new plane: when a bridge is deleted, a program frees a port, or
            # UDP flows expire.
            if (
                listing_before is not None
                and rules_before == self._host.rules
                and listing_before != await self._list_rules()
            ):
                self._host.mended.append("the rules of published ports")
        except OSError as error:
            log.warning(
                "could not update the routing mesh, trying again", extra={"reason": str(error)}
            )
            # Record the failure for `swarmd doctor` and `docker info`.
            self._repairs.ended(_COMPONENT, f"{_COMPONENT} could not be updated: {error}")
            return False
        if is_full_check and converged is not None:
            now = asyncio.get_running_loop().time()
            self._repairs.repaired(dict.fromkeys(self._host.mended), now)
        self._repairs.ended(_COMPONENT)  # This clears an earlier failure.
        self._converged_plane = plane if is_complete else None
        return is_complete

    async def _list_rules(self) -> str:
        """List the mesh's tables in a normal form for comparison; a missing one adds nothing."""
        return await listed_tables(self._kernel, ("ip", "bridge"))


def _has_same_mesh(old: DataPlane, new: DataPlane) -> bool:
    """Return whether two planes need the same mesh; unpublished services do not matter."""
    old_changed, new_changed = changed_services(old, new)
    has_same_ports = _published_services(old_changed) == _published_services(new_changed)
    return has_same_ports and _mesh_inputs(old) == _mesh_inputs(new)


def _published_services(plane: DataPlane) -> list[tuple[object, ...]]:
    """Return the id, the ports and the ingress backends of each service that publishes ports."""
    if (ingress := plane.ingress) is None:
        return []
    published: list[tuple[object, ...]] = []
    for service in plane.services:
        if service.ports:
            in_ingress = service.in_network(ingress.id)
            backends = in_ingress.backends if in_ingress else ()
            published.append((service.id, service.ports, backends))
    return published


def _mesh_inputs(plane: DataPlane) -> tuple[object, ...]:
    """Return the parts of a plane, other than its services, that the mesh depends on."""
    networks = [
        (network.id, network.vni, network.subnets, network.node_addresses(plane.node_id))
        for network in plane.networks
    ]
    return plane.node_id, plane.nodes, networks, plane.ingress, plane.vxlan_port


async def leave(kernel: Kernel) -> None:
    """Remove the mesh from this node: everything with our name, mark, preference or protocol.

    Networks that still exist keep their guards, so remove the networks first.  Raises OSError if
    the kernel refuses.
    """
    await HostMesh(kernel).remove()
    await RelayLoop(kernel).remove()
