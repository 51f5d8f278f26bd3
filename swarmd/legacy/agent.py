"""The agent's state and hooks, as version 0.2.0 made them."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from swarmd.agent.assigned import SpecKey
from swarmd.agent.observe import EngineWatch
from swarmd.agent.outbox import Outbox
from swarmd.agent.task import is_alive
from swarmd.agent.waiting import SteadyClock
from swarmd.agent.wiring import AgentHooks, AgentPorts
from swarmd.agent.worker import Worker
from swarmd.legacy.sim import make_task_probes
from swarmd.linux.clock import SystemClock
from swarmd.linux.task_probes import NamespaceProbes
from swarmd.model.ids import TaskID
from swarmd.ports import Engine
from swarmd.sim.fakes.engine import SimEngine

is_signalled = property(lambda _: False)


def signalled(self: Worker, task_id: TaskID) -> None:
    """Note that a task's container was sent a signal, as by an engine that is about to stop."""
    local = self._tasks.get(task_id)
    if local is not None and local.memory.stopping is None and not local.is_condemned:
        self._tasks[task_id] = replace(local, is_signalled=True)
        self.look(task_id)


def engine_silent(self: Worker) -> None:
    """Note that the engine's events ended: it may be stopping the containers that it signalled."""
    for task_id, local in self._tasks.items():
        if local.is_signalled:
            has_survived = local.container is not None and is_alive(local.container)
            is_cut_off = local.is_cut_off or not has_survived
            self._tasks[task_id] = replace(local, is_signalled=False, is_cut_off=is_cut_off)


def make_ports(*, engine: Engine, **ports: Any) -> AgentPorts:
    """Add the probes that fit the engine."""
    probes = make_task_probes(engine) if isinstance(engine, SimEngine) else NamespaceProbes()
    return AgentPorts(engine=engine, task_probes=probes, **ports)


def make_hooks(*, on_plain: Callable[[], None], **hooks: Any) -> AgentHooks:
    """Make hooks with which a container is removed without keeping its log."""

    async def before_removal(_container_id: str) -> None:
        pass

    return AgentHooks(on_standalone=on_plain, before_removal=before_removal, **hooks)


async def watch_engine(self: EngineWatch, worker: Worker, changed: Callable[[], None]) -> None:
    """Watch the engine by the system's clock."""
    await self.run(worker, changed, SteadyClock(SystemClock()))


def queue_digest(self: Outbox, version: SpecKey, digest: str) -> None:
    """Queue the digest of the image that was pulled for a spec version."""
    self.found(version, digest=digest)
