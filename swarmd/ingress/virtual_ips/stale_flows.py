"""Deletes the conntrack entries of containers' stale UDP flows to virtual addresses (VIPs).

A flow is stale if it began before its VIP existed, or continues after the VIP has lost its last
backend.  A steady sender would keep such a flow for ever.  `ingress.stale_flows` does the same for
the host's published ports.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable
from functools import partial

from swarmd.ingress.balance import IPV6
from swarmd.ingress.udp_flows import has_same_goals
from swarmd.ingress.virtual_ips.installed import Written
from swarmd.ingress.virtual_ips.rules import ContainerTable
from swarmd.lib.bell import Bell
from swarmd.model.ids import TaskID
from swarmd.ports import Kernel, UdpFlow

log = logging.getLogger(__name__)

#: Changes are batched for this long.  Meanwhile a stopping backend's last answers still arrive.
DELAY_S = 1.0


class StaleVipFlows:
    """Deletes stale flows in a loop of its own, so that writing a table never waits for that."""

    def __init__(self, kernel: Kernel, written: Callable[[TaskID], Written | None]) -> None:
        self._kernel = kernel
        self._find_written = written
        #: the containers to check, each with the virtual addresses that it has lost
        self._due: dict[TaskID, set[str]] = {}
        self._wakeup = Bell()

    def note(self, task_ids: Iterable[TaskID], before: Written | None, now: Written) -> None:
        """Schedule a check of these containers, if the change from `before` to `now` needs one."""
        old_tables = before.table.families if before and before.is_where(now) else {}
        lost_vips: set[str] = set()
        needs_check = bool(before and before.is_stale)
        for family, table in now.table.families.items():
            if (old_table := old_tables.get(family)) is None:
                needs_check = needs_check or bool(table.shared.vips)
            elif old_table.shared.vips != table.shared.vips:
                needs_check = True
                lost_vips.update(old_table.shared.vips - table.shared.vips)
            else:
                # A check is also needed if a VIP got its first backend, or lost its last one.
                needs_check = needs_check or not has_same_goals(old_table.ways, table.ways)
        if needs_check:
            for task_id in task_ids:
                self._due.setdefault(task_id, set()).update(lost_vips)
            self._wakeup.ring()

    async def run(self) -> None:
        """Delete stale flows until cancelled."""
        while True:
            await self._wakeup.wait()
            due = self._due
            self._due = {}
            await asyncio.sleep(DELAY_S)
            for task_id, lost_vips in due.items():
                if written := self._find_written(task_id):
                    await self._delete(task_id, written, lost_vips)

    async def _delete(self, task_id: TaskID, written: Written, lost_vips: Collection[str]) -> None:
        try:
            for family, table in written.table.families.items():
                await self._kernel.forget_udp_flows(
                    partial(_is_stale, table, lost_vips), is_ipv6=family is IPV6, pid=written.pid
                )
        except ProcessLookupError:
            return  # The container has ended.
        except OSError as error:
            extra = {"task": task_id, "reason": str(error)}
            log.warning("could not delete a container's stale UDP flows", extra=extra)


def _is_stale(table: ContainerTable, lost_vips: Collection[str], flow: UdpFlow) -> bool:
    """Return whether a flow to a present or former VIP is untranslated, or has no backend left."""
    is_virtual = flow.address in table.shared.vips or flow.address in lost_vips
    is_served = bool(flow.backend) and flow.address in table.ways
    return is_virtual and not is_served
