"""Takes each take-over on this node through its phases, or reverts it.

A *take-over* moves a Docker Compose project into the swarm: the node copies the data, stops
Compose's containers, and then *commits*.  The client drives this with repeated `Order`s, each of
which names the phase to reach.

Before it changes anything, the node saves in a `Journal` how to restore Compose.  Until the commit,
Compose is restored after an error, after a restart of swarmd, and if the client falls silent.  If a
take-over leaves the application down, the node reports a fault for as long as that lasts.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterator

from msgspec.structs import replace

from swarmd.errors import (
    ConflictError,
    EngineError,
    PreconditionError,
    SwarmError,
    UnavailableError,
)
from swarmd.lib.bell import Bell, Broadcast
from swarmd.lib.tasks import convert_bugs
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.take_over import CLIENT_TIMEOUT_S, Installation, Order, Phase, Status
from swarmd.ports import Container, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.compose import ComposeContainer
from swarmd.volumes.take_over._journal import Journal
from swarmd.volumes.take_over.copies import Copies, RemoveVolume, copy_until_quick
from swarmd.volumes.take_over.installation import LocalInstallation, capture_error
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_JOURNAL_FILE = "take-overs"
#: The longest that an order waits for the next phase.
_ANSWER_TIMEOUT_S: Seconds = 1.0
_RETRY_INTERVAL_S: Seconds = 1.0
_INSPECT_TIMEOUT_S: Seconds = 5.0
_MAX_REVERT_ATTEMPTS = 30
_CLEANUP_INTERVAL_S: Seconds = 60.0
_GOALS = (Phase.COPIED, Phase.STOPPED, Phase.COMMITTED, Phase.DEPLOYED, Phase.REVERTED)


class TakeOvers:
    """The take-overs of one node, by project."""

    def __init__(self, ports: Ports, remove_volume: RemoveVolume | None = None) -> None:
        self._remove_volume = remove_volume
        self._ports = ports
        self._wakeup = Bell()
        self._save_lock = asyncio.Lock()
        self._journals: dict[str, Journal] = {}
        self._jobs: dict[str, _Job] = {}
        self._group: asyncio.TaskGroup | None = None

    async def run(self) -> None:
        """Resume what the disk holds, and run new take-overs, until cancelled."""
        # Read synchronously, so that no request is answered before the journals are loaded.
        stored = self._ports.disk.read(_JOURNAL_FILE)
        self._journals = unpack(stored, dict[str, Journal]) if stored else {}
        self._jobs = {
            project: self._make_job(project, journal, is_resumed=True)
            for project, journal in self._journals.items()
        }
        async with asyncio.TaskGroup() as group:
            self._group = group
            try:
                while True:
                    for job in self._jobs.values():
                        job.task = job.task or self.spawn(job.run())
                    await self._wakeup.wait()
            finally:
                self._group = None

    def spawn[T](self, work: Coroutine[object, None, T]) -> asyncio.Task[T]:
        """Start work that outlasts a call, and ends with `run`.  Raises UnavailableError."""
        if self._group is None:
            work.close()
            raise UnavailableError("swarmd is starting or stopping there")
        return self._group.create_task(work)

    def get_journal(self, project: str) -> Journal:
        """Return the journal of the project's committed take-over, or an empty one if there is none."""
        journal = self._journals.get(project)
        return journal if journal and journal.phase.is_committed else Journal(order=Order())

    async def forget(self, project: str) -> None:
        """Delete the journal of a project that Compose runs again."""
        if (job := self._jobs.pop(project, None)) and job.task:
            job.task.cancel()
        if project in self._journals:
            await self._save(project, None)

    def _make_job(self, project: str, journal: Journal, *, is_resumed: bool) -> _Job:
        copies = Copies(self._ports, journal.order, self._remove_volume)
        return _Job(self._ports, project, journal, self._save, copies=copies, is_resumed=is_resumed)

    async def _save(self, project: str, journal: Journal | None) -> None:
        """Save the project's journal, or delete it if `journal` is None."""
        async with self._save_lock:
            disk = self._ports.disk
            changed = {**self._journals, project: journal}
            journals = {name: entry for name, entry in changed.items() if entry}
            await disk.run(
                lambda: (
                    disk.write(_JOURNAL_FILE, pack(journals))
                    if journals
                    else disk.delete(_JOURNAL_FILE)
                )
            )
            self._journals = journals

    async def describe(self, project: str) -> Installation:
        """Return the project's installation here.  Raises SwarmError or OSError."""
        initial_phase = self._jobs[project].phase if project in self._jobs else Phase.NONE
        local = LocalInstallation(self._ports, project)
        installation = await local.describe()
        journal = self.get_journal(project)
        if journal.has_run_again and not installation.containers:
            removed = tuple(
                [await local.describe_container(container) for container in journal.containers]
            )
            return Installation(containers=removed, has_run_again=True, is_removed=True)
        if initial_phase in (Phase.NONE, Phase.REVERTED) or self._has_run_again(
            project, installation
        ):
            installation = await local.add_writes(installation)
        job = self._jobs.get(project)
        if job is None or self._has_run_again(project, installation):
            has_run = journal.has_compose_run(installation.containers)
            return replace(installation, has_run_again=bool(job) and has_run)
        return replace(installation, phase=initial_phase if initial_phase.is_busy else job.phase)

    def _has_run_again(self, project: str, installation: Installation) -> bool:
        job = self._jobs.get(project)
        return bool(job and job.phase.is_committed and job.has_run_again(installation.containers))

    def list_faults(self) -> Iterator[Fault]:
        """Yield the take-overs that have left Compose's containers stopped, and did not complete."""
        for job in self._jobs.values():
            yield from job.list_faults()

    def on_containers_changed(self) -> None:
        """Check whether Compose has started a project again."""
        for job in self._jobs.values():
            job.on_containers_changed()

    async def before_removal(self, container_id: str) -> None:
        """Record that a task has run before its container is removed.

        With a short task history, nothing else would show it afterwards.
        """
        for job in list(self._jobs.values()):
            await job.note_start(container_id)

    async def follow(self, project: str, order: Order) -> Status:
        """Work towards the order's goal, and return the status at the next phase or after a short wait.

        Raises SwarmError.
        """
        job = self._jobs.get(project)
        if order.goal not in _GOALS:
            raise PreconditionError(f"the goal must be one of {', '.join(_GOALS)}")
        if job is None or not job.is_for(order):
            if order.goal is Phase.REVERTED:
                return Status(phase=Phase.REVERTED)
            if order.goal is not Phase.COPIED:
                raise PreconditionError("the node has given this take-over up: try again")
            if job and job.phase.is_busy:
                raise ConflictError(f"another take-over of {project} is under way: wait for it")
            if job and job.task:
                job.task.cancel()
            job = self._make_job(project, Journal(order=order), is_resumed=False)
            self._jobs[project] = job
            self._wakeup.ring()
        return await job.follow(order.goal)


def _has_run_on_data(container: Container) -> bool:
    return container.has_volumes and container.started_at > 0


class _Job:
    """One take-over."""

    def __init__(
        self,
        ports: Ports,
        project: str,
        journal: Journal,
        save: Callable[[str, Journal | None], Awaitable[None]],
        *,
        copies: Copies,
        is_resumed: bool,
    ) -> None:
        self._ports = ports
        self._project = project
        self._journal = journal
        self._save = save
        self._local = LocalInstallation(ports, project)
        self._copies = copies
        self._goal = Phase.COPIED
        self._ordered_at = ports.clock.monotonic()
        self._job_wakeup = Bell()
        self._phase_changed = Broadcast()
        self._is_resumed = is_resumed
        self._error = "swarmd was restarted there" if is_resumed and journal.phase.is_busy else ""
        self._revert_error = ""
        self._have_containers_changed = False
        self._is_compose_running = False
        #: when the container that holds the volumes is removed; None while Compose's containers
        #: exist
        self._release_at: float | None = None
        #: whether Compose's containers were still as the take-over left them, at the last check
        self._is_left_stopped = False
        #: whether a container that is gone may have written; after a restart of swarmd, that is
        #: assumed
        self._may_have_started = is_resumed and journal.phase.is_committed
        self.task: asyncio.Task[None] | None = None

    @property
    def phase(self) -> Phase:
        return self._journal.phase

    def is_for(self, order: Order) -> bool:
        """Return whether the order is for this job.

        After the commit, an order from any client may complete the take-over.
        """
        is_completion = self.phase.is_committed and order.goal is Phase.DEPLOYED
        return is_completion or order.run == self._journal.order.run

    def has_run_again(self, containers: tuple[ComposeContainer, ...]) -> bool:
        """Return whether any of Compose's containers was started or replaced since the stop."""
        return any(map(self._journal.has_changed, containers))

    def list_faults(self) -> Iterator[Fault]:
        if self._is_left_stopped and self.phase is Phase.COMMITTED:
            count = len(self._journal.order.dependencies)
            yield Fault(kind=FaultKind.ABANDONED_TAKE_OVER, subject=self._project, count=count)
        elif self._is_left_stopped and self.phase is Phase.REVERTED and self._revert_error:
            detail = self._revert_error
            yield Fault(kind=FaultKind.FAILED_REVERT, subject=self._project, detail=detail)
        elif self._is_compose_running and self.phase is Phase.DEPLOYED:
            yield Fault(kind=FaultKind.COMPOSE_RUNS, subject=self._project)

    async def note_start(self, container_id: str) -> None:
        """Record whether a task's container may have written to the data."""
        if self._may_have_started or not self.phase.is_committed:
            return
        try:
            async with asyncio.timeout(_INSPECT_TIMEOUT_S):
                container = await self._ports.engine.inspect_container(container_id)
        except EngineError, TimeoutError:
            self._may_have_started = True
        else:
            if container and container.labels.get(NAMESPACE_LABEL) == self._project:
                self._may_have_started |= _has_run_on_data(container)

    async def follow(self, goal: Phase) -> Status:
        """Advance the goal, wait briefly for the next phase, and return the status."""
        self._goal = max(self._goal, goal, key=_GOALS.index)
        self._ordered_at = self._ports.clock.monotonic()
        self._job_wakeup.ring()
        if self.phase not in (goal, Phase.REVERTED):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_ANSWER_TIMEOUT_S):
                    await self._phase_changed.wait()
        tasks = await self._local.list_tasks() if self.phase.is_committed else ()
        return Status(
            phase=self.phase,
            done_bytes=self._copies.done_bytes,
            total_bytes=self._copies.total_bytes,
            kept=(*self._copies.kept.values(), *self._copies.replaced),
            has_started=self._may_have_started or any(map(_has_run_on_data, tasks)),
            error=self._error,
            revert_error=self._revert_error,
        )

    async def run(self) -> None:
        """Copy the data, stop Compose and follow the commit, or revert after a failure."""
        if not self._is_resumed:
            try:
                await _convert_bugs(self._copy())
                await _convert_bugs(self._stop())
            except (SwarmError, OSError) as error:
                self._error = str(error)
        while self.phase.is_committed:
            try:
                await _convert_bugs(self._follow_commit())
            except (SwarmError, OSError) as error:
                log.warning("could not complete a take-over", extra={"reason": str(error)})
                await self._job_wakeup.wait(_CLEANUP_INTERVAL_S)
        if self.phase.is_busy:
            await self._revert()
        if self._revert_error:
            await self._watch_failed_revert()

    async def _save_phase(self, phase: Phase, **fields: object) -> None:
        journal = replace(self._journal, phase=phase, **fields)
        await self._save(self._project, journal)
        self._journal = journal
        self._enter_phase(phase)

    def _enter_phase(self, phase: Phase) -> None:
        self._journal = replace(self._journal, phase=phase)
        log.info("a take-over has a new phase", extra={"stack": self._project, "phase": phase})
        self._phase_changed.notify()

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait for the condition.  Raises PreconditionError if the client quits or is silent."""
        while True:
            silent_s = self._ports.clock.monotonic() - self._ordered_at
            if self._goal is Phase.REVERTED or silent_s >= CLIENT_TIMEOUT_S:
                raise PreconditionError("its command was interrupted")
            if condition():
                return
            await self._job_wakeup.wait(_RETRY_INTERVAL_S)

    async def _copy_while_wanted(self, *, is_live: bool) -> None:
        await self._wait_until(lambda: True)  # this only raises if the client has given up
        async with asyncio.TaskGroup() as group:
            task = group.create_task(capture_error(self._copies.update(is_live=is_live)))
            task.add_done_callback(lambda _: self._job_wakeup.ring())
            interruption = await capture_error(self._wait_until(task.done))
            task.cancel()
        if error := interruption or task.result():
            raise error

    async def _copy(self) -> None:
        """Copy the data while Compose still runs, then wait for the client's next order."""
        containers = await self._local.list_containers(self._journal.order.containers)
        is_live = any(container.is_running for container in containers)
        await self._save_phase(Phase.COPYING)
        await self._copies.prepare(containers)
        await copy_until_quick(self._ports.clock, lambda: self._copy_while_wanted(is_live=is_live))
        # The containerd store may have dropped the image of an orphan or of an old one-off.
        copied = {copy.container for copy in self._journal.order.copies}
        owner = next((container for container in containers if container.id in copied), None)
        image = await self._ports.engine.find_image_of(owner) if owner else None
        await self._local.hold_volumes(image.id if image else "", self._copies.kept)
        self._enter_phase(Phase.COPIED)
        await self._wait_until(lambda: self._goal is not Phase.COPIED)

    async def _stop(self) -> None:
        """Stop Compose, copy the last changes, and commit when the client orders it."""
        order = self._journal.order
        containers = tuple(
            replace(
                container,
                depends_on=container.depends_on or order.dependencies.get(container.service, ()),
            )
            for container in await self._local.list_containers(order.containers)
        )
        network_names = {name for container in containers for name in container.endpoints}
        networks = await self._local.export_networks(network_names | {*order.networks})
        await self._save_phase(Phase.STOPPING, containers=containers, networks=networks)
        await self._local.stop(containers)
        stopped = await self._local.list_containers(order.containers)
        last_starts = {container.id: container.started_at for container in stopped}
        await self._copy_while_wanted(is_live=False)
        await self._copies.export_from_containers()
        await self._local.remove_networks(order.networks)
        for container in await self._local.list_containers(order.containers):
            if container.is_running or container.started_at != last_starts[container.id]:
                raise PreconditionError(
                    f"something has started {container.name} again: turn off the unit or cron job "
                    "that runs Compose"
                )
        await self._copies.publish()
        self._enter_phase(Phase.STOPPED)
        await self._wait_until(lambda: self._goal is not Phase.STOPPED)
        await self._save_phase(
            Phase.COMMITTED,
            last_starts=last_starts,
            paths=self._copies.paths,
            stopped_at=self._ports.clock.wall(),
        )

    async def _follow_commit(self) -> None:
        """Take the client's next step, or release the volumes once Compose's containers are gone."""
        interval_s = CLIENT_TIMEOUT_S if self.phase is Phase.COMMITTED else _CLEANUP_INTERVAL_S
        if self._goal is Phase.REVERTED:
            self._goal = self.phase  # a revert is tried again only if the client orders it again
            if not await self._local.list_tasks():
                await self._save_phase(Phase.REVERTING)
        elif self._goal is Phase.DEPLOYED and self.phase is Phase.COMMITTED:
            await self._save_phase(Phase.DEPLOYED)
        elif not await self._job_wakeup.wait(interval_s) or self._have_containers_changed:
            await self._watch_compose()

    def on_containers_changed(self) -> None:
        if self.phase is Phase.DEPLOYED:
            self._have_containers_changed = True
            self._job_wakeup.ring()

    async def _watch_compose(self) -> None:
        self._have_containers_changed = False
        journal = self._journal
        now = self._ports.clock.monotonic()
        containers = tuple(await self._ports.engine.list_compose_containers(self._project))
        self._is_left_stopped = bool(containers) and not self.has_run_again(containers)
        self._is_compose_running = any(
            container.is_running and journal.was_taken(container) for container in containers
        )
        if not journal.has_run_again and journal.has_compose_run(containers):
            await self._save_phase(self.phase, has_run_again=True)
        if any(map(journal.find_original, containers)):
            self._release_at = None
        elif self._release_at is None:
            # Compose removes the volumes after the containers, so keep holding them for a while.
            self._release_at = now + _CLEANUP_INTERVAL_S / 2
        elif now > self._release_at:
            await self._local.release_volumes()
            self._release_at = math.inf

    async def _revert(self) -> None:
        """Remove the copies, and restore Compose's containers and networks."""
        journal = self._journal
        self._enter_phase(Phase.REVERTING)
        log.warning("reverting a take-over", extra={"stack": self._project, "reason": self._error})
        if self._is_resumed and journal.phase is Phase.STOPPING:
            # A stop may still be under way, and would end a container that seems to be back.
            await self._retry(lambda: self._local.stop(journal.containers))
        await self._retry(self._local.release_volumes)
        await self._retry(self._copies.remove)  # first, because they may have filled the disk
        await self._retry(lambda: self._local.restore(journal.containers, journal.networks))
        await self._retry(lambda: self._save(self._project, None))
        self._enter_phase(Phase.REVERTED)

    async def _watch_failed_revert(self) -> None:
        """Return once each container that ran before the stop runs again, or is gone."""
        stopped = {container.id for container in self._journal.containers if container.is_running}
        while stopped:
            with contextlib.suppress(EngineError):
                containers = await self._ports.engine.list_compose_containers(self._project)
                stopped &= {container.id for container in containers if not container.is_running}
            self._is_left_stopped = bool(stopped)
            await asyncio.sleep(CLIENT_TIMEOUT_S)

    async def _retry(self, step: Callable[[], Awaitable[None]]) -> None:
        """Retry a revert step, without limit while the engine is down.  Record a lasting error."""
        attempts = 0
        reason = ""
        while attempts < _MAX_REVERT_ATTEMPTS:
            try:
                return await _convert_bugs(step())
            except (SwarmError, OSError) as error:
                if not (isinstance(error, EngineError) and error.is_unreachable):
                    attempts += 1
                reason = str(error)
            await asyncio.sleep(_RETRY_INTERVAL_S)
        log.error("could not revert a take-over", extra={"stack": self._project, "reason": reason})
        self._revert_error = reason
        return None


async def _convert_bugs(step: Awaitable[None]) -> None:
    await convert_bugs(step, SwarmError, SwarmError, OSError)
