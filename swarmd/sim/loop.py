"""An asyncio loop in virtual time, whose every choice comes from a seed.

The loop never waits, but moves the clock to the next timer. Ready callbacks are shuffled by the
seed, so that each seed gives another interleaving. Tasks and futures hash by their sequence number,
so that sets of them iterate in the same order in every process. If nothing is scheduled and nothing
is ready, the loop raises DeadlockError.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context, copy_context
from heapq import heapify, heappop, heappush
from math import ulp
from random import Random
from typing import Any, TypeVar

T = TypeVar("T")

#: The multiplier of Knuth's multiplicative hash.
_HASH_MULTIPLIER = 0x9E3779B97F4A7C15
#: Cuts a hash to 60 bits.
_HASH_MASK = (1 << 60) - 1
#: Timers that are no further apart fire in the same turn.
_RESOLUTION_S = 1e-9
#: Among so few timers, the cancelled ones stay until they would come first.
_FEW_TIMERS = 100


class DeadlockError(RuntimeError):
    """All tasks are waiting, and no timer is left to wake one."""


class _Task(asyncio.Task[T]):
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


class _Future(asyncio.Future[T]):
    """A future that hashes alike in every run of a seed."""

    sequence = 0

    def __hash__(self) -> int:
        # The hashes are spread for the same reason as those of tasks.
        return self.sequence * _HASH_MULTIPLIER & _HASH_MASK

    def __eq__(self, other: object) -> bool:
        return self is other


class _Call:
    """A scheduled callback, in place of asyncio's handles, whose aids for debugging are costly."""

    __slots__ = ("args", "callback", "context", "waits_in")

    def __init__(
        self,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: Context | None,
        waits_in: "_Timers | None" = None,
    ) -> None:
        #: None once the call is cancelled
        self.callback: Callable[..., object] | None = callback
        self.args = args
        self.context = copy_context() if context is None else context
        #: the timers among which it is, until it is due
        self.waits_in = waits_in

    def cancel(self) -> None:
        """As `asyncio.Handle.cancel`."""
        if self.callback is not None and self.waits_in is not None:
            self.waits_in.cancelled_count += 1
        self.callback = None
        self.args = ()

    def __lt__(self, _other: "_Call") -> bool:
        return False  # Of two calls for the same time, neither is the earlier one.


class _Timers:
    """The calls that wait for their time."""

    def __init__(self) -> None:
        self.heap: list[tuple[float, _Call]] = []
        #: how many calls in the heap are cancelled
        self.cancelled_count = 0

    def drop_cancelled(self) -> None:
        """Drop the cancelled calls that would come first, or all of them if they are many."""
        heap = self.heap
        if len(heap) > _FEW_TIMERS and 2 * self.cancelled_count > len(heap):
            heap[:] = [timer for timer in heap if timer[1].callback is not None]
            heapify(heap)
            self.cancelled_count = 0
        while heap and heap[0][1].callback is None:
            heappop(heap)
            self.cancelled_count -= 1


class SimLoop(asyncio.BaseEventLoop):
    """One loop for all simulated processes.  It has no sockets, signals or threads."""

    #: BaseEventLoop's callbacks that are due
    _ready: deque[_Call]
    #: BaseEventLoop's flag that this turn is the last one
    _stopping: bool

    def __init__(self, seed: int) -> None:
        #: virtual seconds since the beginning
        self.now = 0.0
        #: callbacks run so far
        self.steps = 0
        self._chance = Random(f"loop {seed}")
        self._sequence = 0
        self._timers = _Timers()
        super().__init__()
        self.set_task_factory(self._new_task)
        self.set_exception_handler(self._record_unhandled)
        #: The exceptions that nobody retrieved. Each is a bug.
        self.unhandled: list[BaseException] = []

    def time(self) -> float:
        """Virtual seconds."""
        return self.now

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> Any:  # type: ignore[override]  # whatever it is given
        """Run the callback in the next turn."""
        call = _Call(callback, args, context)
        self._ready.append(call)
        return call

    # Finalizers of asynchronous generators ask for this one, in the loop's own thread.
    call_soon_threadsafe = call_soon  # type: ignore[assignment]  # as above

    def call_later(  # type: ignore[override]  # whatever it is given
        self, delay: float, callback: Any, *args: Any, context: Context | None = None
    ) -> Any:
        """Run the callback after these virtual seconds."""
        call = _Call(callback, args, context, self._timers)
        heappush(self._timers.heap, (self.now + delay, call))
        return call

    def call_at(  # type: ignore[override]  # whatever it is given
        self, when: float, callback: Any, *args: Any, context: Context | None = None
    ) -> Any:
        """Run the callback at this virtual time."""
        call = _Call(callback, args, context, self._timers)
        heappush(self._timers.heap, (when, call))
        return call

    def create_future(self) -> asyncio.Future[Any]:
        """A future with a stable hash."""
        future: _Future[Any] = _Future(loop=self)
        self._sequence += 1
        future.sequence = self._sequence
        return future

    def _new_task(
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
        """Take one turn: run the calls that are ready, in a random order, and then the due timers."""
        ready = self._ready
        if len(ready) > 1:
            batch = list(ready)
            self._chance.shuffle(batch)
            ready.clear()
            ready.extend(batch)
        self.steps += len(ready)
        self._advance_time()
        for _ in range(len(ready)):
            call = ready.popleft()
            if call.callback is not None:
                try:
                    call.context.run(call.callback, *call.args)
                except (SystemExit, KeyboardInterrupt):
                    raise
                except BaseException as error:
                    self.call_exception_handler({"exception": error})

    def _advance_time(self) -> None:
        """Go to the next timer unless a call is ready, and make the timers of this moment due."""
        timers = self._timers
        heap = timers.heap
        # A timer fires up to the resolution early.  The time has to follow, or code that sleeps
        # again for the rest of a rounding error never reaches its deadline.
        if heap and self.now < heap[0][0] < self.now + _RESOLUTION_S:
            self.now = heap[0][0]
        if timers.cancelled_count:
            timers.drop_cancelled()
        if not (self._ready or self._stopping):
            if not heap:
                raise DeadlockError("deadlock: all tasks wait and nothing is scheduled")
            if (pause_s := heap[0][0] - self.now) > 0:
                self.now += pause_s
        end = self.now + max(_RESOLUTION_S, ulp(self.now))
        while heap and heap[0][0] < end:
            _, call = heappop(heap)
            call.waits_in = None
            self._ready.append(call)

    def close(self) -> None:
        """Drop the calls that have not run."""
        super().close()
        self._timers.heap.clear()

    def run_in_executor(self, *_: Any) -> Any:  # type: ignore[override]  # whatever it is given
        """Raises RuntimeError: only ports use threads, and the simulated ports have none."""
        raise RuntimeError("a thread in the simulation")
