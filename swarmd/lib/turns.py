"""Spreads work over turns of the event loop, because a long turn delays the heartbeats.

`in_turns` bounds one task's share of a turn.  Hundreds of tasks that each take a short step still
make one long turn, so they share a `TurnBudget`.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Iterable

#: How long one loop may compute before the others get their turn.
TURN_S = 0.005


async def in_turns[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items, and let other tasks run whenever making and using them has taken `TURN_S`."""
    clock = asyncio.get_running_loop().time
    end = clock() + TURN_S
    for item in items:
        yield item
        if clock() >= end:
            await asyncio.sleep(0)
            end = clock() + TURN_S


class TurnBudget:
    """Admits a limited amount of work in each turn, in the order of arrival."""

    def __init__(self, per_turn: int) -> None:
        self._per_turn = per_turn
        #: the cost admitted since the last refill; a refill is scheduled whenever it is not 0
        self._spent = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    async def spend(self, cost: int) -> None:
        """Wait for a turn that has budget left.  The work may overdraw it."""
        if self._spent < self._per_turn:
            self._charge(cost)
            return
        admitted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((cost, admitted))
        await admitted

    def _charge(self, cost: int) -> None:
        if not self._spent:
            asyncio.get_running_loop().call_soon(self._refill)
        self._spent += max(cost, 1)

    def _refill(self) -> None:
        self._spent = 0
        while self._waiting and self._spent < self._per_turn:
            cost, admitted = self._waiting.popleft()
            if not admitted.cancelled():
                admitted.set_result(None)
                self._charge(cost)
