"""Simulates probes of tasks, whose readiness flaps, and checks what the swarm makes of them."""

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
#: A server stays well or unwell this long; by port, how often it is unwell.
_SPELL_S = 4.0
_UNWELL = {_READY_PORT: 0.35, _LIVE_PORT: 0.05}


class Servers:
    """The servers in all containers, and what they have answered."""

    def __init__(self) -> None:
        self.is_healed = False
        #: their containers open no port
        self.deaf_images = {"deaf", BROKEN}
        #: no container opens these
        self.closed_ports: set[int] = set()
        #: (container, port, whether it passed)
        self._answered: set[tuple[str, int, bool]] = set()

    def answer(self, request: ProbeRequest) -> str:
        """The result of a probe now."""
        spell = asyncio.get_running_loop().time() // _SPELL_S
        draw = Random(f"{request.container_id} {request.port} {spell}").random()
        passes = self.is_healed or draw >= _UNWELL.get(request.port, 0)
        self._answered.add((request.container_id, request.port, passes))
        return "" if passes else "connection refused"

    def wrong(self, view: View, touched: Sequence[Touched] | None) -> str:
        """The first status that no probe bears out; empty if there is none."""
        tasks = view.tasks() if touched is None else (view.task(change.id) for change in touched)
        return next(filter(None, (self._wrong(view, task) for task in tasks if task)), "")

    def _wrong(self, view: View, task: Task) -> str:
        status = task.status
        if status.container is None or not options_of(view.spec_of(task)).ready:
            return ""
        here = status.container.container_id
        answered = self._answered
        if task.is_running and (here, _READY_PORT, True) not in answered:
            return f"task {task.id} runs, but has never been ready"
        is_of_probe = status.err not in (UNREACHABLE, EXITED)
        if status.is_unready and is_of_probe and (here, _READY_PORT, False) not in answered:
            return f"task {task.id} is not ready, but its probe has never failed"
        is_killed = task.state is TaskState.FAILED and status.err.startswith(NOT_LIVE)
        if is_killed and (here, _LIVE_PORT, False) not in answered:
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
        """Every other container has clients."""
        return pid % 2 == 0
