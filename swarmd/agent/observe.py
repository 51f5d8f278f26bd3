"""Watches whether the engine answers, and which containers must be inspected.

The results go to the *worker*, which decides the next step for each task.  All containers are
inspected when the engine becomes reachable, when its event stream breaks, and every 30 s.  Events
only trigger an earlier inspection.  They cannot be relied on, because the engine silently drops
events for a slow reader.  A second scan follows soon after the first, to catch changes that were
made before the event stream really started.
"""

import asyncio
import logging
from collections.abc import Callable

from swarmd.agent.faults import OomKills
from swarmd.agent.task import signalled
from swarmd.agent.waiting import SteadyClock, closing, first_end
from swarmd.agent.worker import Worker
from swarmd.config import AgentConfig
from swarmd.errors import EngineError
from swarmd.lib.backoff import Backoff
from swarmd.lib.bell import Bell
from swarmd.model.ids import ClusterID, ServiceID, TaskID
from swarmd.model.labels import SERVICE_ID_LABEL, TASK_ID_LABEL
from swarmd.ports import Engine, EngineEvent, EngineInfo, Random, Timestamp
from swarmd.wire.container import CLUSTER_LABEL

log = logging.getLogger(__name__)

#: The pause between the first scan and the second.
_SECOND_SCAN_DELAY_S = 1.0

#: The engine is on the same machine, so frequent retries cost nothing.
_MAX_RETRY_INTERVAL_S = 1.0

#: Events that may change a task's status; health is "health_status: healthy" and the like.
_TASK_EVENTS = (
    "start",
    "kill",
    "die",
    "destroy",
    "oom",
    "pause",
    "unpause",
    "health_status",
    "rename",
)

#: Events that change a network's members or their names.
_STANDALONE_EVENTS = ("create", "start", "die", "destroy", "rename")


class EngineWatch:
    """Notifies the worker of container changes, and tracks whether the engine is reachable."""

    def __init__(
        self,
        engine: Engine,
        config: AgentConfig,
        random: Random,
        cluster_id: ClusterID,
        on_standalone: Callable[[], None],
        on_volume: Callable[[], None],
    ) -> None:
        self._engine = engine
        self._config = config
        self._random = random
        #: called when a standalone container is created, removed, started or stopped
        self._on_standalone = on_standalone
        #: called when a volume is created or removed
        self._on_volume = on_volume
        self._cluster_id = cluster_id
        #: the engine's latest info; None until it has answered once
        self.info: EngineInfo | None = None
        self.is_reachable = False
        #: the number of times that the engine has become reachable, including the first time
        self.finds = 0
        #: set after the first call to the engine, successful or not
        self.was_asked = asyncio.Event()
        self._health_check_wakeup = Bell()
        self.oom_kills = OomKills()

    def suspect(self) -> None:
        """Schedule a health check of the engine, because a call got no response."""
        self._health_check_wakeup.ring()

    async def run(self, worker: Worker, changed: Callable[[], None], clock: SteadyClock) -> None:
        """Watch the engine until cancelled.  Calls `changed` after notifying the worker.

        An engine that shuts down first refuses calls, then stops the containers, and ends its event
        stream last.  A slow engine keeps the stream open.  So only the end of the stream shows that
        the engine has stopped.  If swarmd was not running at that time, it learns of the engine's
        restart from a changed `EngineInfo.start_id`.
        """
        backoff = self._make_backoff()
        loop = asyncio.get_running_loop()
        while True:
            await self._await_engine(worker, changed)
            started_at = loop.time()
            failure = await first_end(
                self._follow_events(worker, changed, clock),
                self._follow_health(worker, changed),
                expected=(EngineError,),
            )
            has_engine_stopped = isinstance(failure, EngineError) and failure.is_unreachable
            if has_engine_stopped and not (self.info and self.info.has_live_restore):
                worker.engine_stopped()
            log.info("lost the engine's events, subscribing again", extra={"reason": str(failure)})
            if loop.time() - started_at > self._config.look_s:
                backoff.reset()
            await asyncio.sleep(backoff.next_s())

    async def _follow_health(self, worker: Worker, on_change: Callable[[], None]) -> None:
        """Inspect the containers while the engine answers, and wait for it while it does not."""
        while True:
            self.finds += 1
            # With live-restore, containers survive the engine's restart, so its start id is ignored.
            info = self.info
            start_id = info.start_id if info and not info.has_live_restore else ""
            worker.engine_found(start_id)
            on_change()
            await first_end(
                self._rescan_periodically(worker, on_change),
                self._await_outage(),
                expected=(EngineError, TimeoutError),
            )
            if self.is_reachable:  # a call failed, and the next one may fail too
                await asyncio.sleep(_MAX_RETRY_INTERVAL_S)
            await self._await_engine(worker, on_change)

    async def _await_engine(self, worker: Worker, on_change: Callable[[], None]) -> None:
        backoff = self._make_backoff()
        while not await self._ping():
            worker.engine_lost()
            on_change()
            await asyncio.sleep(backoff.next_s())

    def _make_backoff(self) -> Backoff:
        first_s = self._config.retry_first_s
        return Backoff(self._random.uniform, first_s=first_s, most_s=_MAX_RETRY_INTERVAL_S)

    async def _ping(self) -> bool:
        """Refresh `info` and `is_reachable`, and return whether the engine answered."""
        was_reachable = self.is_reachable
        try:
            async with asyncio.timeout(self._config.health_s):
                self.info = await self._engine.info()
            self.is_reachable = True
        except (EngineError, TimeoutError) as error:
            self.is_reachable = False
            if was_reachable:
                log.warning(
                    "the engine does not answer", extra={"reason": str(error) or "no answer"}
                )
        if self.is_reachable and not was_reachable:
            log.info(
                "the engine answers", extra={"version": self.info and self.info.engine_version}
            )
        self.was_asked.set()
        return self.is_reachable

    async def _await_outage(self) -> None:
        """Ping the engine periodically, and return when it does not answer."""
        while True:
            await self._health_check_wakeup.wait(self._config.describe_s)
            if not await self._ping():
                return

    async def _follow_events(
        self, worker: Worker, on_change: Callable[[], None], clock: SteadyClock
    ) -> None:
        """Forward the engine's events until their stream breaks."""
        async with closing(self._engine.events()) as events:
            async for event in events:
                if event.type == "volume":
                    if event.action in ("create", "destroy"):
                        self._on_volume()
                elif self._is_task_event(event):
                    self._count_oom_kills(event)
                    _forward_event(event, worker, clock.now())
                    on_change()
                elif event.action in _STANDALONE_EVENTS and TASK_ID_LABEL not in event.labels:
                    self._on_standalone()

    def _count_oom_kills(self, event: EngineEvent) -> None:
        task_id = TaskID(event.labels[TASK_ID_LABEL])
        if event.action == "oom":
            service_id = ServiceID(event.labels.get(SERVICE_ID_LABEL, ""))
            self.oom_kills.record(service_id, task_id, asyncio.get_running_loop().time())
        elif event.action in ("die", "destroy"):
            self.oom_kills.forget(task_id)

    def _is_task_event(self, event: EngineEvent) -> bool:
        return (
            event.type == "container"
            and event.action.partition(":")[0] in _TASK_EVENTS
            and event.labels.get(CLUSTER_LABEL) == self._cluster_id
            and TASK_ID_LABEL in event.labels
        )

    async def _rescan_periodically(self, worker: Worker, on_change: Callable[[], None]) -> None:
        await self._find_strays(worker, on_change)
        await asyncio.sleep(_SECOND_SCAN_DELAY_S)
        while True:
            worker.look_again()
            on_change()
            await self._find_strays(worker, on_change)
            await asyncio.sleep(self._config.look_s)

    async def _find_strays(self, worker: Worker, on_change: Callable[[], None]) -> None:
        """Inspect this cluster's containers that belong to no known task."""
        async with asyncio.timeout(self._config.call_s):
            container_ids = await self._engine.list_containers(
                f"{CLUSTER_LABEL}={self._cluster_id}"
            )
        for container_id in worker.unknown(container_ids):
            async with asyncio.timeout(self._config.quick_call_s):
                container = await self._engine.inspect_container(container_id)
            if container is not None:
                worker.sighted(container)
                on_change()


def _forward_event(event: EngineEvent, worker: Worker, now: Timestamp) -> None:
    task_id = TaskID(event.labels[TASK_ID_LABEL])
    exit_code = event.labels.get("exitCode", "")
    if event.action == "start":
        worker.started(task_id)
    elif event.action == "kill":
        signal = event.labels.get("signal", "")
        worker.change(task_id, lambda local: signalled(local, signal, now), now)
    elif event.action == "die" and exit_code.isdecimal():
        worker.died(task_id, event.id, int(exit_code))
    else:
        worker.look(task_id)
