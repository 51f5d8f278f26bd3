"""Simulates servers whose readiness flaps, and checks that task statuses match their probes."""

import asyncio
from collections.abc import Sequence
from random import Random

from swarmd.model.containers.container_options import LIVE, READY, options_of
from swarmd.model.task import EXITED, NOT_LIVE, UNREACHABLE, Task, TaskState
from swarmd.ports.task_probes import ProbeRequest
from swarmd.sim.fakes.engine_state import BROKEN, EngineState, fate_of
from swarmd.store.apply import Touched
from swarmd.store.view import View

_READY_PORT = 80
_LIVE_PORT = 81
#: The container labels of a service with probes.
PROBED = {
    READY: f"http://:{_READY_PORT}/up interval=1s retries=2",
    LIVE: f"tcp://:{_LIVE_PORT} interval=1s retries=3 start-period=2s",
}
#: How long a server stays healthy or unhealthy.
_PHASE_S = 4.0
#: For each port, the probability that a server is unhealthy.
_UNWELL = {_READY_PORT: 0.35, _LIVE_PORT: 0.05}


class Servers:
    """The servers in all containers, and what they have answered."""

    def __init__(self) -> None:
        self.is_healed = False
        #: The images whose containers open no port.
        self.deaf_images = {"deaf", BROKEN}
        #: The ports that no container opens.
        self.closed_ports: set[int] = set()
        #: The container, port and success of each probe that was answered.
        self._answered: set[tuple[str, int, bool]] = set()

    def answer(self, request: ProbeRequest) -> str:
        """The result of a probe now."""
        spell = asyncio.get_running_loop().time() // _PHASE_S
        draw = Random(f"{request.container_id} {request.port} {spell}").random()
        passes = self.is_healed or draw >= _UNWELL.get(request.port, 0)
        self._answered.add((request.container_id, request.port, passes))
        return "" if passes else "connection refused"

    def wrong(self, view: View, touched: Sequence[Touched] | None) -> str:
        """Describe the first task status that no probe supports, or return "" if there is none."""
        tasks = view.tasks() if touched is None else (view.task(change.id) for change in touched)
        return next(filter(None, (self._check_status(view, task) for task in tasks if task)), "")

    def _check_status(self, view: View, task: Task) -> str:
        status = task.status
        if status.container is None or not options_of(view.spec_of(task)).ready:
            return ""
        container_id = status.container.container_id
        answered = self._answered
        if task.is_running and (container_id, _READY_PORT, True) not in answered:
            return f"task {task.id} runs, but has never been ready"
        is_of_probe = status.err not in (UNREACHABLE, EXITED)
        if status.is_unready and is_of_probe and (container_id, _READY_PORT, False) not in answered:
            return f"task {task.id} is not ready, but its probe has never failed"
        is_killed = task.state is TaskState.FAILED and status.err.startswith(NOT_LIVE)
        if is_killed and (container_id, _LIVE_PORT, False) not in answered:
            return f"task {task.id} was killed, but has always been live"
        return ""


class SimTaskProbes:
    """The TaskProbes port of one host."""

    def __init__(self, servers: Servers, engine: EngineState) -> None:
        self._servers = servers
        self._engine = engine

    async def ask(self, request: ProbeRequest) -> str:
        """See `TaskProbes.ask`."""
        await asyncio.sleep(0.001)
        container = self._engine.containers.get(request.container_id)
        if container is None or container.pid != request.pid:
            raise ProcessLookupError(request.pid)
        if fate_of(container) in self._servers.deaf_images:
            return "connection refused"
        if request.port in self._servers.closed_ports:
            return "connection refused"
        return self._servers.answer(request)

    async def is_idle(self, pid: int) -> bool:
        """See `TaskProbes.is_idle`. Every second container has clients."""
        return pid % 2 == 0
