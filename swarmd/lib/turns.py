"""Spreads the work of many tasks over turns of the event loop.

`asyncio.sleep(0)` bounds only one task's share of a turn.  Hundreds of tasks that each take a short
step still make one long turn, which delays the heartbeats.
"""

import asyncio
from collections import deque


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
