"""Renews this node's leases outside its session: when that is silent, and before swarmd stops."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from swarmd.agent.fences import FenceKeeper
from swarmd.agent.leases import LeaseKeeper
from swarmd.agent.waiting import SteadyClock
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import LeaseRenewal
from swarmd.ports import Timestamp

log = logging.getLogger(__name__)

#: Asks the leader by way of any manager, and returns the extension.  Raises SwarmError.
AskRenewal: TypeAlias = Callable[[LeaseRenewal], Awaitable[int]]

#: A lease lasts at least four heartbeats, so a third of it passes only if one is missing.
_OVERDUE_SHARE = 3
_RETRY_INTERVAL_S = 1.0
_EXTENSION_TIMEOUT_S = 3.0
_SHORT_LEASE = 90 * SECOND
_POLL_INTERVAL_S = 0.02


class LeaseRenewer:
    """`may_serve` is false while the leader counts the node as down, and `wake` tells the agent."""

    def __init__(
        self,
        leases: LeaseKeeper,
        ask: AskRenewal | None,
        may_serve: Callable[[], bool],
        wake: Callable[[], None],
    ) -> None:
        self._leases = leases
        self._ask = ask
        self._may_serve = may_serve
        self._wake = wake
        #: rung when the node has other leases
        self.learned = Bell()
        #: whether the leader has renewed them since this process started
        self._has_renewed = False

    @property
    def has_short_lease(self) -> bool:
        """Whether a slot with a fence could not wait for systemd's usual watchdog."""
        is_short = 0 < self._leases.find_shortest() < _SHORT_LEASE
        return is_short and self._leases.has_fences and self._has_renewed

    def on_answer(self, sent_at: Timestamp) -> None:
        """Renew from a message that the leader has answered, unless the slots may fail over."""
        if not self._leases.has_fences:
            self._leases.renew(sent_at)
        elif self._may_serve():
            self.renew(sent_at)

    def renew(self, sent_at: Timestamp, extension: int = 0) -> None:
        """Renew, whatever the state of the engine."""
        self._has_renewed = True
        self._leases.renew(sent_at, extension)
        self._wake()

    async def run(self, clock: SteadyClock) -> None:
        """Ask other managers while the leases are overdue and have not expired, until cancelled."""
        while self._ask:
            if not (length := self._leases.find_shortest()):
                await self.learned.wait()
                continue
            age = clock.now() - self._leases.renewed_at
            if age < length // _OVERDUE_SHARE:
                await self.learned.wait(
                    (length // _OVERDUE_SHARE - age) / SECOND + _POLL_INTERVAL_S
                )
            elif age >= length or not await self._request(clock, is_stopping=False):
                await asyncio.sleep(_RETRY_INTERVAL_S)

    async def extend(self, clock: SteadyClock, fences: FenceKeeper) -> None:
        """Obtain time for a restart, and wait until the disk and the fences have it."""
        if not self._leases.find_shortest():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_EXTENSION_TIMEOUT_S):
                if await self._request(clock, is_stopping=True):
                    end = self._leases.renewed_at
                    while self._leases.saved_at < end or not fences.is_renewed(end):  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_INTERVAL_S)
                    return
        if self._may_serve():
            log.warning("the leases were not extended, so a slow restart may stop their slots")

    async def _request(self, clock: SteadyClock, *, is_stopping: bool) -> bool:
        sent_at = clock.now()
        if self._ask and self._may_serve():
            with contextlib.suppress(SwarmError):  # the lease ends, and the task's status says so
                request = LeaseRenewal(labels=self._leases.labels, is_stopping=is_stopping)
                self.renew(sent_at, await self._ask(request))
                self._leases.save()
                log.debug("renewed the leases outside the session")
                return True
        return False
