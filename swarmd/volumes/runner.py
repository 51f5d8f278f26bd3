"""Runs the volume operations that the leader assigns to this node, and cancels withdrawn ones.

An *operation* is a move, backup or restore of a replica's volumes, and runs in phases.  The leader
lists this node's operations in the messages of the node's *session*.  Work continues without a
session, so a change of leader interrupts no copy.  After a restart of swarmd, the current phase
begins again.  If that phase depends on work which the former process has done, it is reported as
interrupted instead.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from swarmd.errors import (
    EngineError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
    UnavailableError,
)
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import convert_bugs
from swarmd.model.assignment import SessionMessage
from swarmd.model.ids import NodeID
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.model.storage.stamps import ExpectedCopy
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.volumes.dump_errors import ListTasks, hide_task_secrets
from swarmd.volumes.hosts import answer_host
from swarmd.volumes.images import ImageHolder, PrePull, fetch_images
from swarmd.volumes.local import LocalVolumes
from swarmd.volumes.messages import Order
from swarmd.volumes.mirrors.keeper import MirrorKeeper
from swarmd.volumes.repository import ArtifactBackups
from swarmd.volumes.stamps.keeper import StampKeeper
from swarmd.volumes.steps import Step
from swarmd.volumes.transfer import Transfers
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: The interval between two reports of progress, each of which is a commit.
_PROGRESS_INTERVAL_S: Seconds = 2.0
_RETRY_INTERVAL_S: Seconds = 0.5
_LOCAL_RETRY_INTERVAL_S: Seconds = 5.0
_RESTARTED = "swarmd restarted in the middle of it: try again"

#: Calls a method of the leader.  Raises SwarmError.
AskLeader = Callable[[str, bytes], Awaitable[bytes]]


class Runner:
    """Runs this node's part in operations.  `export` returns the swarm's state, on a manager."""

    def __init__(  # noqa: PLR0913 - one for each part that it uses
        self,
        ports: Ports,
        node_id: NodeID,
        peers: ConnectionPool,
        ask_leader: AskLeader,
        export: Callable[[], Awaitable[bytes]],
        pre_pull: PrePull | None = None,
        *,
        artifacts: ArtifactBackups | None = None,
        list_tasks: ListTasks = tuple,
        image_holder: ImageHolder | None = None,
    ) -> None:
        self._pre_pull = pre_pull
        self._artifacts = artifacts
        self._list_tasks = list_tasks
        self._ports = ports
        self._node_id = node_id
        self._ask_leader = ask_leader
        self._export = export
        #: the operations that the session names, or None before the first session
        self._operations: Sequence[Operation] | None = None
        self.transfers = Transfers(ports, peers, lambda: self._operations or ())
        self.mirrors = MirrorKeeper(ports, node_id, peers, ask_leader, pre_pull, image_holder)
        self.stamps = StampKeeper(ports, self.mirrors.rearranging, ask_leader, list_tasks)
        self.handlers = {methods.PREPARE_HOST: partial(answer_host, ports)}
        #: for each purpose of a connection, the permission that its peer needs and its handler
        self.streams = {
            methods.VOLUME: (methods.COPY_VOLUME, self.transfers.serve),
            methods.SNAPSHOT: (methods.COPY_VOLUME, self.mirrors.serve),
            methods.ARCHIVE: (methods.COPY_ARCHIVE, self.transfers.archives.serve),
        }
        self._wakeup = Bell()
        self._cleanup_wakeup = Bell()
        #: the operations whose first phase this process has completed
        self._prepared_runs: set[str] = set()

    def follow_session(self, message: SessionMessage) -> None:
        """Pass the leader's latest message to every component that works on this node's volumes."""
        self.on_session(message.operations)
        self.mirrors.saves = message.saves
        self.mirrors.set_listing(is_wanted=message.lists_pool)
        self.mirrors.on_session(message.mirrors, message.operations)
        self.stamps.on_session(message)

    async def admit(self, copies: Sequence[ExpectedCopy]) -> str:
        """Return why a task must not start on these volumes, or "".  Raises EngineError."""
        conflict = await self.mirrors.find_conflict([copy.stamp.name for copy in copies])
        return conflict or await self.stamps.admit(copies)

    def on_session(self, operations: Sequence[Operation]) -> None:
        """Store the operations from the leader's latest message."""
        if operations != self._operations:
            self._operations = operations
            self._wakeup.ring()

    async def run(self) -> None:
        """Keep one task running for each phase that awaits this node, until cancelled."""
        tasks: dict[tuple[str, Phase], asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            group.create_task(self._clean_up())
            while True:
                assigned = [
                    operation
                    for operation in self._operations or ()
                    if operation.node_id == self._node_id
                ]
                pending_phases = {
                    (operation.run, operation.phase): operation
                    for operation in assigned
                    if operation.awaits_node
                }
                if obsolete_tasks := [
                    tasks.pop(key) for key in list(tasks) if key not in pending_phases
                ]:
                    for task in obsolete_tasks:
                        task.cancel()
                    await asyncio.wait(obsolete_tasks)  # their programs may still be writing
                    continue
                for key in (key for key in pending_phases if key not in tasks):
                    tasks[key] = group.create_task(self._run_and_report(pending_phases[key]))
                self._prepared_runs &= {operation.run for operation in assigned}
                self._cleanup_wakeup.ring()
                await self._wakeup.wait()

    async def _clean_up(self) -> None:
        """Remove the new volumes of operations that have ended, including an earlier process's."""
        local = LocalVolumes(self._ports)
        is_done = True
        while True:
            await self._cleanup_wakeup.wait(None if is_done else _LOCAL_RETRY_INTERVAL_S)
            if self._operations is not None:
                await self.transfers.folders.tidy()
                try:
                    is_done = not await local.tidy(self.transfers.is_open)
                except EngineError as error:
                    is_done = False
                    log.debug("could not remove unused volumes", extra={"reason": str(error)})

    async def _run_and_report(self, operation: Operation) -> None:
        step = Step(operation, self._ports, self.transfers, self._export, self._artifacts)
        extra = {"operation": operation.title, "phase": operation.phase.value}
        log.info("working on a slot's data", extra=extra)
        async with asyncio.TaskGroup() as group:
            reporting = group.create_task(self._report_progress(step))
            error = await self._run_phase(operation, step)
            reporting.cancel()
        if error:
            log.warning(
                "could not finish the work on a slot's data", extra=extra | {"reason": error}
            )
        else:
            self._prepared_runs.add(operation.run)
        step.update(is_done=not error, error=error)
        while True:
            with contextlib.suppress(SwarmError):
                await self._ask_leader(methods.REPORT_OPERATION, pack(step.report))
                return
            await asyncio.sleep(_RETRY_INTERVAL_S)

    async def _run_phase(self, operation: Operation, step: Step) -> str:
        """Run the phase, retrying if it must finish.  Returns its error, or ""."""
        is_final_copy = operation.action is Action.MOVE and operation.phase is Phase.OFFLINE
        needs_earlier_phase = is_final_copy or operation.phase is Phase.LOADING
        if needs_earlier_phase and operation.run not in self._prepared_runs:
            step.update(is_interrupted=True)
            return _RESTARTED
        while True:
            try:
                await convert_bugs(self._attempt(operation, step), SwarmError, SwarmError, OSError)
            except (SwarmError, OSError) as error:
                reason = str(error) or type(error).__name__
            else:
                return ""
            if not operation.must_finish:
                return reason
            step.update(error=reason)  # the leader shows it, and keeps holding the slot
            await asyncio.sleep(_LOCAL_RETRY_INTERVAL_S)

    async def _attempt(self, operation: Operation, step: Step) -> None:
        """Fetch the phase's order and images, and do its work once."""
        order = await self._fetch_order(step)
        if problem := await fetch_images(self._pre_pull, order.images):
            raise PreconditionError(
                f"{problem}, so no task was stopped. Pull or load it there, and try again"
            )
        if operation.phase is Phase.SWITCHING:
            async with self.mirrors.rearranging:
                await step.run(order)
        elif operation.uses_snapshots and operation.action is not Action.BACKUP:
            if operation.is_for_lost_home:
                step.update(has_last_round=await self.mirrors.fetch_last_round(operation))
            await self.mirrors.fill_volumes(
                operation, order.source_address, lambda done: step.update(done_bytes=done)
            )
            await step.move_folders(order.source_address)
        elif operation.container_id:
            memory = self._ports.memory_files
            async with hide_task_secrets(memory, self._list_tasks, operation.container_id):
                await step.run(order)
        else:
            await step.run(order)
        if (operation.action, operation.phase) == (Action.MOVE, Phase.OFFLINE):
            await step.carry_marks(order.source_address)

    async def _fetch_order(self, step: Step) -> Order:
        """Fetch the phase's order from the leader, retrying until cancelled.

        If the leader refuses, the phase is over, and its next message will cancel this task.
        """
        while True:
            with contextlib.suppress(UnavailableError, NotPermittedError):
                return unpack(await self._ask_leader(methods.ORDER, pack(step.report)), Order)
            await asyncio.sleep(_RETRY_INTERVAL_S)

    async def _report_progress(self, step: Step) -> None:
        last_sent = step.report
        while True:
            await asyncio.sleep(_PROGRESS_INTERVAL_S)
            if step.report != last_sent:
                with contextlib.suppress(SwarmError):
                    last_sent = step.report
                    await self._ask_leader(methods.REPORT_OPERATION, pack(last_sent))
