"""A loop in virtual time in which computing takes time, as on hosts with a small share of a core.

Each host has a processor, which runs its daemon's callbacks one after the other.  A callback is
charged for each Python function that it calls, so its cost does not depend on the machine or its
load.  It does depend on caches that earlier runs have filled, so a seed is not replayed exactly.
Work in C and in the kernel counts only through the fixed cost of a callback.
"""

import asyncio
import sys
from collections import defaultdict, deque
from collections.abc import Callable
from contextvars import Context, copy_context
from functools import partial
from typing import Any

from swarmd.sim.loop import RUNNING_HOST, SimLoop

#: The CPU seconds of a call, and of a callback besides.  With these, a leader's round over waiting
#: services costs about what it does on a real host.
CALL_S = 1.5e-6
CALLBACK_S = 25e-6


class _Processor:
    """The callbacks that wait for one host's processor."""

    def __init__(self) -> None:
        self.queue: deque[Callable[[], object]] = deque()
        self.is_busy = False


class ThrottledLoop(SimLoop):
    """Gives each host `share` of a core."""

    def __init__(self, seed: int, share: float) -> None:
        super().__init__(seed)
        self.share = share
        self._processors: dict[str, _Processor] = defaultdict(_Processor)

    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        """Schedule a callback, which then waits for its host's processor."""
        context = copy_context() if context is None else context
        handle: asyncio.Handle = super().call_soon(
            lambda: self._hand_over(handle, callback, args, context)
        )
        return handle

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a timer, whose callback then waits for its host's processor."""
        context = copy_context() if context is None else context
        handle: asyncio.TimerHandle = super().call_at(
            when, lambda: self._hand_over(handle, callback, args, context)
        )
        return handle

    def _hand_over(
        self,
        handle: asyncio.Handle,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: Context,
    ) -> None:
        def work() -> None:
            if not handle.cancelled():
                context.run(callback, *args)

        host = context.get(RUNNING_HOST)
        # The timers of the network and the engines are no work of the daemon that has set them.
        is_fake = str(getattr(callback, "__module__", "")).startswith("swarmd.sim.fakes")
        if host and not is_fake:
            self.run_on(host, work)
        else:
            work()

    def run_on(self, host: str, work: Callable[[], object]) -> None:
        """Do the work once the host has done its earlier work."""
        processor = self._processors[host]
        context = copy_context()
        context.run(RUNNING_HOST.set, host)
        processor.queue.append(partial(context.run, work))
        if not processor.is_busy:
            self._run_next(processor)

    def _run_next(self, processor: _Processor) -> None:
        """Run a callback while the time advances for it alone, and keep the host busy until its end."""
        processor.is_busy = bool(processor.queue)
        if not processor.queue:
            return
        began_at = self.now
        self.now += CALLBACK_S / self.share
        sys.settrace(self._charge)
        try:
            processor.queue.popleft()()
        finally:
            sys.settrace(None)
            ends_at = self.now
            self.now = began_at
            super().call_at(ends_at, self._run_next, processor, context=Context())

    def _charge(self, *_: object) -> None:
        self.now += CALL_S / self.share
