"""A simulated host, and the daemon's processes on it.

Killing a process cancels its tasks, and from that moment none of its ports does anything. Whatever
its `finally` blocks try is therefore lost, as it is when a real process is killed.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from typing import Any

from swarmd.sim.fakes.chance import SimClock
from swarmd.sim.fakes.disk import DiskState
from swarmd.sim.fakes.kernel import KernelState
from swarmd.sim.fakes.memory_files import MemoryState
from swarmd.sim.fakes.proxy import ProxyState
from swarmd.sim.loop import RUNNING_HOST


class Host:
    """One machine."""

    def __init__(self, name: str, address: str, clock: SimClock) -> None:
        self.name = name
        self.address = address
        self.clock = clock
        self.disk = DiskState()
        self.memory = MemoryState()
        self.proxy = ProxyState()
        self.kernel = KernelState(address)
        self.has_power = True
        self.process: Process | None = None
        #: finds another host by its address
        self.world_host: Callable[[str], Host] = lambda _: self


class Process:
    """One run of a daemon, from its start to its exit."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.is_alive = True
        self._tasks: set[asyncio.Task[Any]] = set()

    def spawn(self, work: Coroutine[Any, Any, Any] | Any) -> asyncio.Task[Any]:
        """Start a task that is cancelled when this process is killed."""
        context = copy_context()
        context.run(RUNNING_HOST.set, self.host.name)
        task = asyncio.get_running_loop().create_task(work, context=context)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if task.cancelled() or not self.is_alive:
            return
        error = task.exception()
        if error is not None and not isinstance(error, ConnectionError):
            context = {"exception": error, "message": "task of a process failed"}
            asyncio.get_running_loop().call_exception_handler(context)

    def kill(self) -> None:
        """Cancel the process's tasks and disable its ports."""
        self.is_alive = False
        for task in list(self._tasks):
            task.cancel()
