"""Puts the VIP table into the network namespace of every container on this node.

A *VIP* is the virtual IP address of a service, and the table is the nftables table that translates
VIPs to the addresses of tasks.  It is built from the *plane* (`DataPlane`), the network
configuration that the leader sends to this node.  A *round* is one pass of the loop.

A table is written when its rules or its container changed, or another program wrote rules there.
The resolver delays its first answer to a task until the table is written (`written`), so a name
that resolves has a working VIP.

Each new task changes the tables of all other containers, so additional backends are written in
batches.  A new container, a VIP's first backend and a removed backend are written at once.
Containers in the same networks need the same transaction, so it is computed once.

Moving UDP flows off a backend (`ingress.udp_flows`) needs a second table, and a run of `conntrack`
for each stopped task.  So flows are moved only in containers that have sent UDP to a VIP.
"""

import asyncio
import logging
from collections.abc import Collection, Mapping, Sequence
from functools import partial

import msgspec

from swarmd.ingress._half_closed import keep_half_closed
from swarmd.ingress.balance import IPV4, IPV6, Family
from swarmd.ingress.listing import listed_tables
from swarmd.ingress.marks import TABLE, UDP_COUNTER
from swarmd.ingress.udp_flows import (
    leading_rules,
    listed_backends,
    move_idle_flows,
    move_remapped,
    next_zone,
    no_leading,
)
from swarmd.ingress.virtual_ips.installed import Written
from swarmd.ingress.virtual_ips.ipv6_nat import IPv6Nat
from swarmd.ingress.virtual_ips.rules import ContainerRules, ContainerTable
from swarmd.ingress.virtual_ips.shared_rules import no_table
from swarmd.ingress.virtual_ips.stale_flows import StaleVipFlows
from swarmd.lib.bell import Bell, Broadcast
from swarmd.lib.repairs import Pace, Repairs
from swarmd.lib.settled import Settled
from swarmd.linux.firewall.ruleset import removal
from swarmd.linux.firewall.table_writer import TableWriter, list_table
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.networking.dataplane import DataPlane, LocalTask
from swarmd.ports import Kernel, Seconds

log = logging.getLogger(__name__)

#: Retry delay after a failed write.
AGAIN_S = 1.0
#: After a round, the loop rests as long as the round took, but at most this.
REST_S = 0.25
#: Interval of checks for changes by other programs; longer if they are slow.
PERIOD_S = 5.0
_COMPONENT = "virtual addresses"
#: Additional backends are batched for this long.
GATHER_S = 1.0


#: The wanted tables of one container, or of several with the same kind of change.
_Batch = dict[TaskID, Written]


class VipLoop:
    """The VIP tables of the containers on one node."""

    def __init__(
        self,
        kernel: Kernel,
        *,
        period_s: Seconds = PERIOD_S,
        repairs: Repairs | None = None,
        ipv6_nat: IPv6Nat | None = None,
    ) -> None:
        self._kernel = kernel
        self._check_interval = Pace(period_s)
        self._repairs = repairs or Repairs()
        self._ipv6_nat = ipv6_nat or IPv6Nat(kernel)
        #: when to check the tables for foreign changes next, on the loop's clock
        self._check_at: Seconds = 0.0
        self._plane: DataPlane | None = None
        self._tasks: dict[TaskID, LocalTask] = {}
        #: the rules that were last written into each task's container
        self._written: dict[TaskID, Written] = {}
        self._stale_flows = StaleVipFlows(kernel, self._find_written)
        #: the rules of the last plane
        self._rules: ContainerRules | None = None
        #: the conntrack zone that was assigned last
        self._zone = 0
        #: standalone containers that left all cluster networks, but may still be running
        self._detached: list[LocalTask] = []
        self._wakeup = Bell()
        #: counts the changes of the plane, so that `settled` can wait until they are written
        self._write_progress = Settled()
        #: when the deferred tables are due, on the loop's clock; None if there are none
        self._deferred_until: Seconds | None = None
        #: notified whenever tables were written
        self._tables_written = Broadcast()

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane, which must exclude backends known to be dead."""
        if plane != self._plane:
            self._plane = plane
            self._write_progress.tell()  # One more change has to be written.
            self._wakeup.ring()

    def follow_tasks(self, tasks: Sequence[LocalTask]) -> None:
        """Set all running tasks of this node that have addresses in cluster networks."""
        before = self._tasks
        self._tasks = {task.task_id: task for task in tasks}
        self._detached += [
            task
            for task_id, task in before.items()
            if not task.service_id and task_id not in self._tasks
        ]
        self._wakeup.ring()

    def counting_pids(self) -> list[int]:
        """Return the pid of each container whose table counts a service's traffic."""
        written = self._written.values()
        return [
            state.pid for state in written if state.table.own.counters or state.table.shared.counts
        ]

    async def settled(self) -> None:
        """Wait, without a timeout, until no container's rules point to a removed backend."""
        await self._write_progress.wait()

    async def written(self, task_id: TaskID) -> None:
        """Wait, without a timeout, until the task's container runs and has its table."""
        while not self._is_written(task_id):
            await self._tables_written.wait()

    async def move_idle_flows(
        self, backends: Collection[str], networks: Collection[NetworkID]
    ) -> None:
        """Move the containers' idle UDP flows off these removed backends.  Call after `settled`."""
        async with asyncio.TaskGroup() as group:
            for task_id, task in self._tasks.items():
                written = self._written.get(task_id)
                if written is None or not written.zone:
                    continue  # the container has no rules that move UDP flows
                if any(network_id in task.addresses for network_id in networks):
                    group.create_task(self._move_idle_flows(task_id, written, backends))

    async def _move_idle_flows(
        self, task_id: TaskID, written: Written, backends: Collection[str]
    ) -> None:
        addresses = [
            address for family in written.table.families for address in family.among(backends)
        ]
        try:
            await move_idle_flows(self._kernel, addresses, written.zone, pid=written.pid)
        except OSError as error:
            # Usually the container has ended.
            log.debug(
                "could not move UDP flows off stopped tasks",
                extra={"task": task_id, "reason": str(error)},
            )

    async def run(self) -> None:
        """Keep the tables up to date until cancelled; each lasts as long as its container."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._stale_flows.run())
            await self._write_tables()

    def _find_written(self, task_id: TaskID) -> Written | None:
        return self._written.get(task_id)

    async def _write_tables(self) -> None:
        loop = asyncio.get_running_loop()
        pause_s = None if self._plane is None else 0.0
        while True:
            await self._wakeup.wait(pause_s)
            if self._plane is not None:
                began_at = loop.time()
                is_complete = await self._reconcile(self._plane, began_at)
                if is_complete:
                    problem = self._ipv6_nat.problem
                else:
                    problem = f"not all containers have their {_COMPONENT}"
                # Record the problem for `swarmd doctor`; an empty text clears an earlier one.
                self._repairs.ended(_COMPONENT, problem)
                if loop.time() >= self._check_at:
                    await self._repair_tables()
                    now = loop.time()
                    self._check_at = now + self._check_interval.pause_after(now - began_at)
                pause_s = self._pause_s(loop.time()) if is_complete else AGAIN_S
                await asyncio.sleep(min(loop.time() - began_at, REST_S))

    def _pause_s(self, now: Seconds) -> Seconds:
        """Return the time until the next check or deferred write."""
        due_at = self._check_at
        if self._deferred_until is not None:
            due_at = min(due_at, self._deferred_until)
        return max(0.0, due_at - now)

    async def _repair_tables(self) -> None:
        """Rewrite the tables in namespaces where another program has changed rules."""
        if self._ipv6_nat.problem and await self._ipv6_nat.check():
            self._wakeup.ring()
        task_by_pid = {written.pid: task_id for task_id, written in self._written.items()}
        if not task_by_pid:
            return
        pids_with_foreign_writes = await self._kernel.touched(tuple(task_by_pid))
        for pid in pids_with_foreign_writes:
            task_id = task_by_pid[pid]
            written = self._written[task_id]
            if written.is_stale:
                continue  # The next round repairs it.
            self._mark_stale(task_id)
            families = [family.keyword for family in written.table.families]
            list_tables = partial(
                listed_tables, self._kernel, families, pid=pid, with_flows=bool(written.zone)
            )
            listing_before = await list_tables()
            if not await self._write(task_id, written):
                self._wakeup.ring()
            elif listing_before != await list_tables():
                container = written.container_id[:12]
                description = f"the virtual addresses in container {container}"
                self._repairs.repaired([description], asyncio.get_running_loop().time())

    def _mark_stale(self, task_id: TaskID) -> None:
        if written := self._written.get(task_id):
            self._written[task_id] = msgspec.structs.replace(written, is_stale=True)

    def _is_written(self, task_id: TaskID) -> bool:
        task = self._tasks.get(task_id)
        written = self._written.get(task_id)
        return (
            task is not None
            and written is not None
            and (written.container_id, written.pid) == (task.container_id, task.pid)
        )

    async def _reconcile(self, plane: DataPlane, now: Seconds) -> bool:
        """Write the tables that are due; return False if a container that still runs refused one."""
        generation = self._write_progress.begin()
        tasks = self._tasks
        detached = self._detached
        self._detached = []
        await self.clear(detached)
        written_pids = {written.pid for written in self._written.values()}
        running_pids = {task.pid for task in tasks.values()}
        if not written_pids <= running_pids:
            self._kernel.release_namespaces()
        self._written = {
            task_id: written for task_id, written in self._written.items() if task_id in tasks
        }
        self._zone = next_zone(self._zone, now)
        self._rules = ContainerRules(plane, self._rules)
        due = self._due_batches(self._rules, now)
        async with asyncio.TaskGroup() as group:
            writes = [group.create_task(self._write_batch(batch)) for batch in due]
        if writes:
            self._tables_written.notify()
        results = [result for write in writes for result in write.result()]
        has_failed = False in results  # None stands for a container that is gone: no failure.
        if not has_failed:
            self._write_progress.end(generation)
        else:
            # The cause may be a kernel without IPv6 NAT.  If so, retry at once without IPv6.
            has_ipv6 = any(wanted.table.ipv6 for batch in due for wanted in batch.values())
            if has_ipv6 and await self._ipv6_nat.check():
                self._wakeup.ring()
        return not has_failed

    async def clear(self, containers: Sequence[LocalTask]) -> None:
        """Remove the tables from containers that keep running outside the cluster's networks."""
        for container in containers:
            written = self._written.get(container.task_id)
            families = written.table.families if written else (IPV4,)
            try:
                await self._kernel.nft("".join(map(_removal_lines, families)), pid=container.pid)
            except OSError as error:
                # Usually the container has ended.
                extra = {"container": container.container_id, "reason": str(error)}
                log.debug("could not remove a container's nftables table", extra=extra)

    def _due_batches(self, rules: ContainerRules, now: Seconds) -> list[_Batch]:
        """Return the tables to write now, grouped by change; defer those that only add backends."""
        batches: dict[tuple[int, ...] | TaskID, _Batch] = {}
        for task in self._tasks.values():
            before = self._written.get(task.task_id)
            wanted = self._wanted_state(task, rules.of(task), before)
            change_key = before.kind_of_change(wanted) if before else None
            # A container whose change no other one shares gets a batch of its own.
            batch_key = change_key or task.task_id
            batches.setdefault(batch_key, {})[task.task_id] = wanted
        urgent: list[_Batch] = []
        deferrable: list[_Batch] = []
        for batch in batches.values():
            first_task_id, wanted = next(iter(batch.items()))
            before = self._written.get(first_task_id)
            if before == wanted:
                self._written.update(batch)  # so that the next change finds the same objects
            elif before and before.can_wait_for(wanted):
                deferrable.append(batch)
            else:
                urgent.append(batch)
        if self._deferred_until is not None and now >= self._deferred_until:
            self._deferred_until = None
            return urgent + deferrable
        if deferrable and self._deferred_until is None:
            self._deferred_until = now + GATHER_S
        return urgent

    def _wanted_state(
        self, task: LocalTask, table: ContainerTable, before: Written | None
    ) -> Written:
        """Return a container's wanted state, with a new zone if its UDP flows must move."""
        if self._ipv6_nat.problem:
            table = msgspec.structs.replace(table, ipv6=None)
        wanted = Written(task.container_id, task.pid, table)
        # A zone is kept only in the same network namespace, which `is_where` tests.
        if before is None or not (before.zone and before.is_where(wanted)):
            return wanted
        zone = self._zone if wanted.strands_flows_of(before) else before.zone
        return msgspec.structs.replace(wanted, zone=zone)

    async def _write_batch(self, batch: _Batch) -> list[bool | None]:
        """Write these containers' tables, together if possible; return results as `_write` does."""
        first_task_id, wanted = next(iter(batch.items()))
        before = {task_id: self._written[task_id] for task_id in batch if task_id in self._written}
        # All containers of a batch have the same change, so the first one stands for them all.
        old_state = before.get(first_task_id)
        # Whether UDP flows may be left with a wrong backend, and no rules exist yet to move them.
        may_strand_flows = False
        shared_text = ""
        if old_state is not None:
            may_strand_flows = not wanted.zone and wanted.strands_flows_of(old_state)
            if old_state.kind_of_change(wanted) is not None:
                shared_text = old_state.shared_change(wanted)
        # This has an entry for each pid whose shared write succeeded.
        counters: Mapping[int, Mapping[str, int]] = {}
        if shared_text:
            counter_table = TABLE if may_strand_flows else ""
            counters = await self._write_shared(batch, shared_text, counter_table)
        async with asyncio.TaskGroup() as group:
            single_writes = {
                task_id: group.create_task(self._write(task_id, state))
                for task_id, state in batch.items()
                if state.pid not in counters
            }
        results: dict[TaskID, bool | None] = dict.fromkeys(batch, True)
        for task_id, write in single_writes.items():
            results[task_id] = write.result()
        stranded: _Batch = {}
        if may_strand_flows:
            stranded = {task_id: before[task_id] for task_id, is_done in results.items() if is_done}
        flow_table_results = await self._add_flow_tables(stranded, counters)
        return [*results.values(), *flow_table_results]

    async def _write_shared(
        self, batch: _Batch, text: str, table: str
    ) -> Mapping[int, Mapping[str, int]]:
        """Run the same transaction in each container of the batch.

        Returns the counters of `table` for each pid where the transaction succeeded.
        """
        try:
            counters_by_pid = await self._kernel.nft_each(
                text, [state.pid for state in batch.values()], table
            )
        except OSError as error:
            log.warning("could not write the containers' rules", extra={"reason": str(error)})
            for task_id in batch:
                self._mark_stale(task_id)
            return {}
        first_task_id, wanted = next(iter(batch.items()))
        self._stale_flows.note(batch, self._written.get(first_task_id), wanted)
        self._written.update(
            (task_id, state) for task_id, state in batch.items() if state.pid in counters_by_pid
        )
        return counters_by_pid

    async def _add_flow_tables(
        self, before: _Batch, counters: Mapping[int, Mapping[str, int]]
    ) -> list[bool | None]:
        """Add the table of `ingress.udp_flows` to containers that have their first stranded flows.

        A UDP flow is stranded if its backend or port has changed.  The counters are read after the
        change, so a flow that they miss has a current backend.
        """
        without_zone = {
            task_id: self._written[task_id] for task_id in before if not self._written[task_id].zone
        }
        if unread_pids := [
            written.pid for written in without_zone.values() if written.pid not in counters
        ]:
            try:
                counters = {**counters, **await self._kernel.container_counters(TABLE, unread_pids)}
            except OSError as error:
                log.warning("could not read the containers' counters", extra={"reason": str(error)})
                counters = {**counters, **{pid: {} for pid in unread_pids}}
        results = []
        for task_id, written in without_zone.items():
            if written.pid in counters and _may_have_sent_udp(counters[written.pid]):
                with_zone = msgspec.structs.replace(written, zone=self._zone)
                results.append(await self._write(task_id, with_zone, before[task_id]))
        return results

    async def _write(
        self, task_id: TaskID, wanted: Written, flows_from: Written | None = None
    ) -> bool | None:
        """Write one container's tables; return whether that succeeded, or None if it is gone.

        A container that is gone sends no traffic, so `settled` need not wait for its table.  If the
        container's UDP flows began under an older table than the last written one, pass that older
        table as `flows_from`.
        """
        try:
            wanted = await self._transact(wanted, self._written.get(task_id))
            if wanted.table.is_led:  # The container's DNS queries are redirected to swarmd.
                await self._kernel.run(*_route_localnet_command(wanted.pid))
        except ProcessLookupError:
            return None  # The container has ended, and the engine has not reported that.
        except OSError as error:
            log.warning(
                "could not write a container's rules for virtual addresses",
                extra={"task": task_id, "reason": str(error)},
            )
            self._mark_stale(task_id)
            return False
        before = self._written.get(task_id)
        self._written[task_id] = wanted
        self._stale_flows.note([task_id], before, wanted)
        await self._move_remapped(task_id, wanted, flows_from or before)
        if before is None or not before.is_where(wanted):
            await keep_half_closed(self._kernel, wanted.pid)
        return True

    async def _move_remapped(
        self, task_id: TaskID, current: Written, before: Written | None
    ) -> None:
        """Move the container's UDP flows whose target port has changed; log a failure."""
        old_tables = before.table.families if before else {}
        try:
            for family, table in current.table.families.items():
                old_port_map = old_tables[family].port_map if family in old_tables else {}
                if current.zone and table.ways and old_port_map != table.port_map:
                    await move_remapped(
                        self._kernel, old_port_map, table.port_map, current.zone, pid=current.pid
                    )
        except OSError as error:
            log.warning(
                "could not move a container's UDP flows to a service's new port",
                extra={"task": task_id, "reason": str(error)},
            )

    async def _transact(self, wanted: Written, before: Written | None) -> Written:
        """Write the tables and return their state, with a zone added if a repair needed one."""
        old_state = before if before and before.is_where(wanted) else None
        old_tables = (
            [table.rules for table in old_state.table.families.values()] if old_state else []
        )
        writer = TableWriter(self._kernel, pid=wanted.pid, written=old_tables)
        if old_state and old_state.is_stale:
            writer.forget()
        tables = wanted.table.families
        had_ipv6 = old_state is not None and old_state.table.ipv6 is not None
        ipv6_removal = _removal_lines(IPV6) if had_ipv6 and IPV6 not in tables else ""

        async def repair_flows() -> str:
            """Return the complete rules for UDP flows, for a kernel whose state is unknown."""
            nonlocal wanted
            if not wanted.zone and await self._may_have_flows(wanted):
                wanted = msgspec.structs.replace(wanted, zone=self._zone)
            text = ipv6_removal or await self._leftover_removal(wanted)
            for family, table in tables.items():
                if wanted.zone and table.ways:
                    listed = await listed_backends(self._kernel, family, pid=wanted.pid)
                    text += leading_rules(listed, table.ways, wanted.zone, family, are_ports=False)
            return text

        flow_rules = "".join(wanted.leading(old_state, family) for family in tables)
        await writer.write(
            [table.rules for table in tables.values()], ipv6_removal + flow_rules, repair_flows
        )
        return wanted

    async def _may_have_flows(self, wanted: Written) -> bool:
        """Return whether a container whose table is in an unknown state may have UDP flows to VIPs."""
        counters = await self._kernel.container_counters(TABLE, [wanted.pid])
        if _may_have_sent_udp(counters.get(wanted.pid, {})):
            return True
        # Its flows may be older than the counter.
        for family in wanted.table.families:
            if await listed_backends(self._kernel, family, pid=wanted.pid) is not None:
                return True
        return False

    async def _leftover_removal(self, wanted: Written) -> str:
        """Return the lines that delete IPv6 tables whose last VIP went while swarmd was down."""
        if wanted.table.ipv6 or not wanted.table.is_dual_stack:
            return ""
        # A kernel without IPv6 tables would refuse the deletion.
        listed = await list_table(self._kernel, no_table(IPV6).name, pid=wanted.pid)
        return _removal_lines(IPV6) if listed else ""


def _may_have_sent_udp(counters: Mapping[str, int]) -> bool:
    """Return whether a container's counter of UDP flows is above zero, or missing.

    Without the counter, as after another program has deleted the table, nothing is known.
    """
    return counters.get(UDP_COUNTER) != 0


def _removal_lines(family: Family) -> str:
    """Return the nft lines that delete a container's tables of this family."""
    return removal(no_table(family).name) + no_leading(family)


def _route_localnet_command(pid: int) -> tuple[str, ...]:
    """Return the command that lets a container's loopback traffic be redirected elsewhere.

    It does nothing in the host's namespace, where another process may have reused the pid.
    """
    is_host = 'test "$(readlink /proc/self/ns/net)" = "$(readlink /proc/1/ns/net)"'
    setting = "/proc/sys/net/ipv4/conf/all/route_localnet"
    return ("nsenter", "-t", str(pid), "-n", "--", "sh", "-c", f"{is_host} || echo 1 >{setting}")
