"""Watches whether the engine answers, and which containers must be inspected.

Level-triggered.  All containers are inspected when the engine is found, when its event stream
breaks, and every 30 s.  Events only speed that up, because the engine silently drops them for a
slow reader.  A second scan follows the first at once, to catch changes made before the event stream
really started.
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

#: Pause between the first look and the second.
_SETTLE_S = 1.0

#: An engine on the same machine: asking whether it is back costs nothing.
_RETRY_MOST_S = 1.0

#: What may change a task's status; health is "health_status: healthy" and the like.
_TELLING = ("start", "kill", "die", "destroy", "oom", "pause", "unpause", "health_status", "rename")

#: What changes who is in a network, or under which name.
_PLAIN = ("create", "start", "die", "destroy", "rename")


class EngineWatch:
    """Notifies the worker of container changes, and tracks whether the engine is reachable."""

    def __init__(
        self,
        engine: Engine,
        config: AgentConfig,
        random: Random,
        cluster_id: ClusterID,
        on_standalone: Callable[[], None],
    ) -> None:
        self._engine, self._config, self._random = engine, config, random
        #: called when a container that is no task's came, went, began or ended
        self._on_standalone = on_standalone
        self._cluster_id = cluster_id
        #: as last told; None until the engine answered once
        self.info: EngineInfo | None = None
        self.is_reachable = False
        #: how often the engine became reachable, including the first time
        self.finds = 0
        #: set after the first call to the engine, successful or not
        self.was_asked = asyncio.Event()
        self._suspicion = Bell()
        self.oom_kills = OomKills()

    def suspect(self) -> None:
        """Schedule a health check of the engine, because a call got no response."""
        self._suspicion.ring()

    async def run(self, worker: Worker, changed: Callable[[], None], clock: SteadyClock) -> None:
        """Watch the engine until cancelled.  Calls `changed` after notifying the worker.

        An engine that shuts down refuses calls first, then stops the containers, and ends its event
        stream last.  A slow engine keeps the stream open.  So only its end shows a restart,
        or the engine's start id if this process was not there to see that.
        """
        backoff = self._backoff()
        loop = asyncio.get_running_loop()
        while True:
            await self._await_answer(worker, changed)
            began = loop.time()
            failure = await first_end(
                self._follow_events(worker, changed, clock),
                self._follow_health(worker, changed),
                expected=(EngineError,),
            )
            has_ended = isinstance(failure, EngineError) and failure.is_unreachable
            if has_ended and not (self.info and self.info.has_live_restore):
                worker.engine_stopped()
            log.info("lost the engine's events, subscribing again", extra={"reason": str(failure)})
            if loop.time() - began > self._config.look_s:
                backoff.reset()
            await asyncio.sleep(backoff.next_s())

    async def _follow_health(self, worker: Worker, changed: Callable[[], None]) -> None:
        """Inspect the containers while the engine answers, and wait for it while it does not."""
        while True:
            self.finds += 1
            is_restored = self.info is None or self.info.has_live_restore
            worker.engine_found(self.info.start_id if self.info and not is_restored else "")
            changed()
            await first_end(
                self._look_again(worker, changed),
                self._check_health(),
                expected=(EngineError, TimeoutError),
            )
            if self.is_reachable:  # a call failed, and the next one may
                await asyncio.sleep(_RETRY_MOST_S)
            await self._await_answer(worker, changed)

    async def _await_answer(self, worker: Worker, changed: Callable[[], None]) -> None:
        backoff = self._backoff()
        while not await self._ask():
            worker.engine_lost()
            changed()
            await asyncio.sleep(backoff.next_s())

    def _backoff(self) -> Backoff:
        first_s = self._config.retry_first_s
        return Backoff(self._random.uniform, first_s=first_s, most_s=_RETRY_MOST_S)

    async def _ask(self) -> bool:
        """Whether the engine answers; remembers what it said."""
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

    async def _check_health(self) -> None:
        """Returns when the engine does not answer."""
        while True:
            await self._suspicion.wait(self._config.describe_s)
            if not await self._ask():
                return

    async def _follow_events(
        self, worker: Worker, changed: Callable[[], None], clock: SteadyClock
    ) -> None:
        """Ends when the stream breaks."""
        async with closing(self._engine.events()) as events:
            async for event in events:
                if self._is_telling(event):
                    self._count_oom_kills(event)
                    _pass_on(event, worker, clock.now())
                    changed()
                elif event.action in _PLAIN and TASK_ID_LABEL not in event.labels:
                    self._on_standalone()

    def _count_oom_kills(self, event: EngineEvent) -> None:
        task_id = TaskID(event.labels[TASK_ID_LABEL])
        if event.action == "oom":
            service_id = ServiceID(event.labels.get(SERVICE_ID_LABEL, ""))
            self.oom_kills.record(service_id, task_id, asyncio.get_running_loop().time())
        elif event.action in ("die", "destroy"):
            self.oom_kills.forget(task_id)

    def _is_telling(self, event: EngineEvent) -> bool:
        return (
            event.type == "container"
            and event.action.partition(":")[0] in _TELLING
            and event.labels.get(CLUSTER_LABEL) == self._cluster_id
            and TASK_ID_LABEL in event.labels
        )

    async def _look_again(self, worker: Worker, changed: Callable[[], None]) -> None:
        await self._find_strays(worker, changed)
        await asyncio.sleep(_SETTLE_S)
        while True:
            worker.look_again()
            changed()
            await self._find_strays(worker, changed)
            await asyncio.sleep(self._config.look_s)

    async def _find_strays(self, worker: Worker, changed: Callable[[], None]) -> None:
        """Look at containers of this cluster that no task is known to have."""
        async with asyncio.timeout(self._config.call_s):
            listed = await self._engine.list_containers(f"{CLUSTER_LABEL}={self._cluster_id}")
        for container_id in worker.unknown(listed):
            async with asyncio.timeout(self._config.quick_call_s):
                container = await self._engine.inspect_container(container_id)
            if container is not None:
                worker.sighted(container)
                changed()


def _pass_on(event: EngineEvent, worker: Worker, now: Timestamp) -> None:
    task_id, exit_code = TaskID(event.labels[TASK_ID_LABEL]), event.labels.get("exitCode", "")
    if event.action == "start":
        worker.started(task_id)
    elif event.action == "kill":
        number = event.labels.get("signal", "")
        worker.change(task_id, lambda local: signalled(local, number, now), now)
    elif event.action == "die" and exit_code.isdecimal():
        worker.died(task_id, event.id, int(exit_code))
    else:
        worker.look(task_id)
