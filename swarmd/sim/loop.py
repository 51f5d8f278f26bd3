"""An asyncio loop in virtual time, whose every choice comes from a seed.

The selector never waits, but moves the clock to the next timer. Ready callbacks are shuffled by the
seed, so that each seed gives another interleaving. Tasks and futures hash by their sequence number,
so that sets of them iterate in the same order in every process. If nothing is scheduled and nothing
is ready, the loop raises DeadlockError.
"""

import asyncio
import selectors
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Mapping
from contextvars import Context, ContextVar
from random import Random
from typing import Any

#: The name of the host whose daemon is running; empty for the clients and the checks.
RUNNING_HOST = ContextVar("RUNNING_HOST", default="")
#: The multiplier of Knuth's multiplicative hash.
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15
#: Cuts a hash to 60 bits.
_HASH_MASK = (1 << 60) - 1


class DeadlockError(RuntimeError):
    """All tasks are waiting, and no timer is left to wake one."""


class _Task[T](asyncio.Task[T]):
    """A task that hashes alike in every run of a seed."""

    def __init__(self, sequence: int, coro: Any, **more: Any) -> None:
        # This must be set before asyncio adds the task to its set of all tasks. If all tasks had
        # the same hash then, that set would be as slow as a list.
        self.sequence = sequence
        super().__init__(coro, **more)

    def __hash__(self) -> int:
        # Consecutive hashes would form long runs in a set, which make it slow, so they are spread.
        return self.sequence * _HASH_MULTIPLIER & _HASH_MASK

    def __eq__(self, other: object) -> bool:
        return self is other


class _Future[T](asyncio.Future[T]):
    """A future that hashes alike in every run of a seed."""

    sequence = 0

    def __hash__(self) -> int:
        # The hashes are spread for the same reason as those of tasks.
        return self.sequence * _HASH_MULTIPLIER & _HASH_MASK

    def __eq__(self, other: object) -> bool:
        return self is other


class _VirtualTimeSelector(selectors.BaseSelector):
    """A selector that advances virtual time instead of waiting."""

    def __init__(self) -> None:
        self.loop: SimLoop | None = None
        self._map: dict[Any, selectors.SelectorKey] = {}

    def register(self, *_: Any) -> selectors.SelectorKey:
        """Raise RuntimeError, because the simulation has no file descriptors."""
        raise RuntimeError("the simulation has no file descriptors")

    def unregister(self, *_: Any) -> selectors.SelectorKey:
        """Raise RuntimeError, because the simulation has no file descriptors."""
        raise RuntimeError("the simulation has no file descriptors")

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Let the time pass until the next timer."""
        if timeout is None:
            raise DeadlockError("deadlock: all tasks wait and nothing is scheduled")
        if timeout > 0:
            assert self.loop is not None
            self.loop.now += timeout
        return []

    def close(self) -> None:
        """Nothing to close."""

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        """Always empty."""
        return self._map


class SimLoop(asyncio.SelectorEventLoop):
    """One loop for all simulated processes."""

    #: BaseEventLoop's callbacks that are due
    _ready: deque[asyncio.Handle]

    def __init__(self, seed: int) -> None:
        #: virtual seconds since the beginning
        self.now = 0.0
        #: callbacks run so far
        self.steps = 0
        self._chance = Random(f"loop {seed}")
        self._sequence = 0
        selector = _VirtualTimeSelector()
        super().__init__(selector)
        selector.loop = self
        self.set_task_factory(self._new_task)
        self.set_exception_handler(self._record_unhandled)
        #: The exceptions that nobody retrieved. Each is a bug.
        self.unhandled: list[BaseException] = []

    def time(self) -> float:
        """Virtual seconds."""
        return self.now

    def run_on(self, host: str, work: Callable[[], object]) -> None:  # noqa: ARG002
        """Do work of a host's daemon.  It takes no time, unless a subclass charges for it."""
        work()

    def create_future(self) -> asyncio.Future[Any]:
        """A future with a stable hash."""
        future: _Future[Any] = _Future(loop=self)
        self._sequence += 1
        future.sequence = self._sequence
        return future

    def _new_task[T](
        self,
        loop: asyncio.AbstractEventLoop,
        coro: Generator[Any, None, T] | Coroutine[Any, Any, T],
        context: Context | None = None,
        **_: Any,
    ) -> asyncio.Task[T]:
        self._sequence += 1
        return _Task(self._sequence, coro, loop=loop, context=context)

    def _record_unhandled(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        self.unhandled.append(error or RuntimeError(str(context.get("message"))))

    def _run_once(self) -> None:
        ready = self._ready
        if len(ready) > 1:
            batch = list(ready)
            self._chance.shuffle(batch)
            ready.clear()
            ready.extend(batch)
        self.steps += len(ready)
        # asyncio fires a timer up to its clock's resolution early.  The time has to follow, or code
        # that sleeps again for the rest of a rounding error never reaches its deadline.
        timers = self._scheduled  # type: ignore[attr-defined]  # of BaseEventLoop
        resolution = self._clock_resolution  # type: ignore[attr-defined]  # of BaseEventLoop
        if timers and self.now < timers[0].when() < self.now + resolution:
            self.now = timers[0].when()
        super()._run_once()  # type: ignore[misc]  # the turn of BaseEventLoop

    # The loop has no self-pipe, because nothing outside the simulation may wake it.

    def _make_self_pipe(self) -> None:
        self._ssock = self._csock = None
        self._internal_fds = 0

    def _close_self_pipe(self) -> None:
        """Do nothing, because there is no self-pipe."""

    def _write_to_self(self) -> None:
        """Do nothing. Only other threads would wake the loop, and there are none."""

    def run_in_executor(self, *_: Any) -> Any:  # type: ignore[override]  # whatever it is given
        """Raises RuntimeError: only ports use threads, and the simulated ports have none."""
        raise RuntimeError("a thread in the simulation")
