"""Runs blocking calls in one thread, in the order they were given.

Every write to Raft's journal and every change of firewall rules passes through here.  A
`ThreadPoolExecutor` is not used, because it would add a second future and its locks to each call.
"""

import asyncio
import contextlib
import queue
import threading
from collections.abc import Callable
from typing import Any

#: This type has a name because an inner function's annotations are evaluated on each outer call.
_Settle = Callable[[Any], object]


class CallThread:
    """A thread and its queue of calls."""

    def __init__(self, name: str, *, skips_cancelled: bool = False) -> None:
        self._skips_cancelled = skips_cancelled
        self._calls: queue.SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Any]] | None]
        self._calls = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._thread.start()

    def run[T](self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Queue a call.  Without `skips_cancelled`, it runs even if the future is cancelled."""
        assert self._thread.is_alive(), "closed"
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._calls.put((call, future))
        return future

    def stop(self) -> None:
        """Let the thread end after the queued calls."""
        self._calls.put(None)

    def close(self) -> None:
        """Finish the queued calls and end the thread.  Blocks."""
        self.stop()
        self._thread.join()

    def _work(self) -> None:
        while job := self._calls.get():
            call, future = job
            if not (self._skips_cancelled and future.cancelled()):
                _call(call, future)
            del job, call, future  # They may hold a snapshot or a key.


def _call[T](call: Callable[[], T], future: asyncio.Future[T]) -> None:
    def answer(settle: _Settle, outcome: object) -> None:
        with contextlib.suppress(RuntimeError):  # If the loop is closed, nobody waits.
            future.get_loop().call_soon_threadsafe(lambda: future.done() or settle(outcome))

    try:
        answer(future.set_result, call())
    except Exception as error:
        answer(future.set_exception, error)


async def run_in_new_thread[T](name: str, call: Callable[[], T]) -> T:
    """Run a call in its own thread, where a hang blocks neither other calls nor the daemon's exit."""
    thread = CallThread(name)
    try:
        return await thread.run(call)
    finally:
        thread.stop()
