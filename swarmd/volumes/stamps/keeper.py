"""Writes the stamps of this node's volumes, checks them when tasks start, and reports them.

Several nodes may have a volume of the same name.  A *stamp* is a small file beside a volume's data
that says which copy this is, so that no task starts on an outdated copy.  The leader sends the node
the stamps that it expects (`ExpectedCopy`), and the node reports what it finds (`Sighting`).

This module also has the engine *hold* each copy that the swarm keeps: a running container,
the *holder*, has these volumes, so that no prune deletes them.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from swarmd.agent.local import Local
from swarmd.errors import EngineError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.assignment import SessionMessage
from swarmd.model.settings import is_sticky
from swarmd.model.storage.operation import KEPT_SUFFIX
from swarmd.model.storage.stamps import (
    MAX_STAMPS,
    Condition,
    ExpectedCopy,
    Sighting,
    Stamp,
    StampReport,
    admits,
    encode_stamp,
    needs_stamp,
    parse_stamp,
)
from swarmd.peers import methods
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack

log = logging.getLogger(__name__)

#: The stamps are also read at this interval, because a prune of volumes is not announced.
_SCAN_INTERVAL_S: Seconds = 60.0
_RETRY_INTERVAL_S: Seconds = 2.0
#: The pause before a scan that a change has caused, so that a large deployment causes few scans.
_MIN_SCAN_INTERVAL_S: Seconds = 0.25
#: The longest that a removal waits for the leader to learn of it.
_REPORT_TIMEOUT_S: Seconds = 10.0


class StampKeeper:
    """Keeps one node's stamps.  `lock` is held while volumes are relocated."""

    def __init__(
        self,
        ports: Ports,
        lock: asyncio.Lock,
        ask_leader: Callable[[str, bytes], Awaitable[bytes]],
        list_tasks: Callable[[], Sequence[Local]],
    ) -> None:
        self._engine = ports.engine
        self._files = ports.volume_files
        self._lock = lock
        self._ask_leader = ask_leader
        self._list_tasks = list_tasks
        self._get_root: Callable[[], str | None] = lambda: None
        #: the copies that the leader expects here, by name; None while the swarm keeps no records
        self._expected_copies: Mapping[str, ExpectedCopy] | None = None
        #: the volumes that an operation works on
        self._busy_volumes: frozenset[str] = frozenset()
        self._session_id = ""
        #: the last report that the leader got; None if it should be sent again, because the leader
        #: may have ignored it
        self._last_report: StampReport | None = None
        #: the volumes that a user has removed and the leader has yet to learn of, as an ordered set
        self._removed_volumes: dict[str, None] = {}
        #: the volumes that the engine holds against prunes, or None until it was first told
        self._held_volumes: set[str] | None = None
        self._wakeup = Bell()
        self._reporting = asyncio.Lock()

    def on_session(self, message: SessionMessage) -> None:
        """Store the copies and operations from the leader's latest message."""
        if message.copies is None:
            return
        expected = {copy.stamp.name: copy for copy in message.copies}
        busy = frozenset(
            volume.name for operation in message.operations for volume in operation.volumes
        )
        if (busy, message.session_id) != (self._busy_volumes, self._session_id):
            self._last_report = None
        if expected != self._expected_copies or self._last_report is None:
            self._wakeup.ring()
        self._expected_copies = expected
        self._busy_volumes = busy
        self._session_id = message.session_id

    def on_containers_changed(self) -> None:
        """Scan again, because somebody may have stopped or removed the holder."""
        if self._held_volumes:
            self._wakeup.ring()

    async def run(self, get_root: Callable[[], str | None]) -> None:
        """Keep stamps and reports up to date, until cancelled.

        `get_root` returns the engine's data directory, or None while the engine is unreachable.
        """
        self._get_root = get_root
        last_error = ""
        while self._expected_copies is None:
            await self._wakeup.wait()
        while True:
            try:
                is_done = await self._synchronize()
                last_error = ""
            except (SwarmError, OSError) as error:
                if isinstance(error, OSError) and str(error) != last_error:
                    log.warning("could not stamp a volume", extra={"reason": str(error)})
                is_done = False
                last_error = str(error)
            if not is_done:
                await asyncio.sleep(_RETRY_INTERVAL_S)
            elif await self._wakeup.wait(_SCAN_INTERVAL_S):
                await asyncio.sleep(_MIN_SCAN_INTERVAL_S)
            else:
                self._last_report = None  # the leader may now accept what it has ignored

    async def _synchronize(self) -> bool:
        """Write the stamps that are due, and tell the leader what differs from its records.

        Returns False if the engine is unreachable.
        """
        if (root := self._get_root()) is None or self._expected_copies is None:
            return False
        async with self._reporting:
            async with self._lock:
                expected = self._expected_copies
                removed = tuple(self._removed_volumes)
                if (files := await self._files.list_stamps(root)) is None:
                    return True
                sightings = await self._scan(root, expected, files)
            await self._hold(name for name in files if name in expected or KEPT_SUFFIX.search(name))
            revisions = {copy.stamp.id: copy.revision for copy in expected.values()}
            report = StampReport(sightings=sightings, revisions=revisions, removed=removed)
            if report != self._last_report and (removed or _has_news(expected, sightings)):
                # Set this before the call, so that a new session can reset it during the call.
                self._last_report = report
                try:
                    await self._ask_leader(methods.REPORT_STAMPS, pack(report))
                except BaseException:
                    self._last_report = None
                    raise
            for name in removed:
                del self._removed_volumes[name]
        return True

    async def restore_holders(self) -> None:
        """Hold the volumes again before a prune of volumes.

        Somebody may just have removed their holder.
        """
        if self._held_volumes:
            async with self._reporting:
                await self._engine.hold_volumes(self._held_volumes)

    async def _hold(self, names: Iterable[str]) -> None:
        """Have the engine hold these volumes against prunes.

        If the engine refuses, that is only logged: the stamps matter more, and the next scan tries
        again.
        """
        to_hold = set(names)
        is_due = bool(to_hold) or self._held_volumes != to_hold
        self._held_volumes = to_hold
        try:
            if is_due:
                await self._engine.hold_volumes(to_hold)
        except EngineError as error:
            if error.is_unreachable:
                raise
            log.warning("could not protect a volume from prunes", extra={"reason": error.message})

    async def _scan(
        self, root: str, expected: Mapping[str, ExpectedCopy], files: Mapping[str, bytes | None]
    ) -> dict[str, Sighting]:
        """Interpret the stamps' files, and write the expected stamps."""
        task_stamps = _list_task_stamps(self._list_tasks())
        sightings = {}
        for name, copy in expected.items():
            if (sighting := await self._interpret(name, files)) is None:
                continue
            may_be_absent = copy.is_confirmed_by(None) and copy.condition.awaits_stamp
            if may_be_absent and copy.stamp in task_stamps and admits(copy, sighting):
                continue  # the task writes this stamp when it starts, and its status reports that
            is_due = needs_stamp(copy, sighting) or await self._can_repair(copy, sighting)
            if is_due and name in files and name not in self._busy_volumes:
                await self._files.write_stamp(
                    _make_mountpoint(root, name), encode_stamp(copy.stamp)
                )
                sighting = Sighting(stamp=copy.stamp)
            sightings[name] = sighting
        for name in sorted(files.keys() - expected.keys()):
            if len(sightings) < MAX_STAMPS and (unexpected := parse_stamp(name, files[name])).stamp:
                sightings[name] = unexpected
        return sightings

    async def _can_repair(self, copy: ExpectedCopy, sighting: Sighting) -> bool:
        """Return whether a lost stamp may be written again.

        It may if a sticky task still runs with the volume, because the stamp was checked when that
        task started.
        """
        name = copy.stamp.name
        if sighting.stamp or sighting.is_unchecked or copy.condition is not Condition.STAMPED:
            return False
        sticky_task_ids = {
            local.task.id
            for local in self._list_tasks()
            if is_sticky(local.spec.labels) or local.task.copies
        }
        volumes = await self._engine.list_volumes()
        containers = next((volume.running for volume in volumes if volume.name == name), ())
        # The name of a task's container ends with the task's id.
        if sticky_task_ids.isdisjoint(container.rpartition(".")[2] for container in containers):
            return False
        log.warning(
            "the stamp of a volume in use was damaged: writing it again", extra={"volume": name}
        )
        return True

    async def _interpret(self, name: str, files: Mapping[str, bytes | None]) -> Sighting | None:
        """Return what the node has under this name, or None if there is no such volume."""
        sighting = parse_stamp(name, files.get(name))
        if sighting.stamp or sighting.is_damaged:
            return sighting
        volume = await self._engine.inspect_volume(name)
        if volume is None:
            return None
        return Sighting(is_unchecked=volume.driver != "local" or bool(volume.options))

    async def admit(self, copies: Sequence[ExpectedCopy]) -> str:
        """Check and stamp the volumes of a task that is about to start.

        Returns why the task must not start, or "" if it may.  Raises EngineError.
        """
        try:
            async with self._lock:
                problem = await self._admit(copies)
        except OSError as error:
            return f"the stamp of its volume cannot be read or written ({error}): check the engine's disk"
        if problem:
            self._last_report = None
            self._wakeup.ring()
        return problem

    async def _admit(self, copies: Sequence[ExpectedCopy]) -> str:
        unstamped = []
        for copy in copies:
            name = copy.stamp.name
            volume = await self._engine.inspect_volume(name)
            if volume is None or volume.driver != "local" or volume.options:
                continue  # if the volume is gone, so is its container, whose start fails
            if not await self._files.can_stamp(volume.mountpoint):
                log.warning("swarmd does not see a volume's files, so it checks no stamp")
                continue
            sighting = parse_stamp(name, await self._files.read_stamp(volume.mountpoint))
            if not admits(copy, sighting):
                return f"volume {name} on this node is not the current copy of its data"
            if needs_stamp(copy, sighting):
                unstamped.append((volume.mountpoint, copy.stamp))
        for mountpoint, stamp in unstamped:
            await self._files.write_stamp(mountpoint, encode_stamp(stamp))
        return ""

    async def remove_if_kept(self, name: str) -> bool:
        """Remove the volume if the swarm keeps it, and return whether it was removed."""
        if name not in (self._expected_copies or ()) and name not in (self._held_volumes or ()):
            return False
        try:
            is_present = await self._engine.inspect_volume(name) is not None
            await self.remove(name)
        except EngineError:
            return False
        return is_present

    async def remove(self, name: str) -> None:
        """Remove a volume at a user's request, and tell the leader.  Raises EngineError.

        Afterwards, no slot or undo relies on the volume.
        """
        async with self._reporting:
            self._wakeup.ring()  # if the engine refuses, the volume needs its holder back
            await self._engine.remove_volume(name)
            if name not in (self._expected_copies or ()) and not KEPT_SUFFIX.search(name):
                return
            self._removed_volumes[name] = None
        with contextlib.suppress(SwarmError, OSError):  # the loop goes on trying
            async with asyncio.timeout(_REPORT_TIMEOUT_S):
                await self._synchronize()


def _make_mountpoint(root: str, name: str) -> str:
    return f"{root}/volumes/{name}/_data"


def _list_task_stamps(tasks: Iterable[Local]) -> set[Stamp]:
    """Return the stamps that the active tasks write when they start."""
    active = (local for local in tasks if local.is_wanted and not local.state.is_terminal)
    return {copy.stamp for local in active for copy in local.task.copies}


def _has_news(expected: Mapping[str, ExpectedCopy], sightings: Mapping[str, Sighting]) -> bool:
    """Return whether the records may differ from what the node has found."""
    return bool(sightings.keys() - expected.keys()) or any(
        not copy.is_confirmed_by(sightings.get(name)) for name, copy in expected.items()
    )
