"""Renews this node's leases by separate requests, if heartbeats fail or swarmd is about to stop.

A *lease* is how long this node may keep running a replica without hearing from the leader, who may
move the replica to another node afterwards (see `leases`).  A *fence* enforces a lease in the
kernel, by cutting the container off from the network (see `fences`).  A *slot* is one replica of a
service.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from swarmd.agent.fences import FenceKeeper
from swarmd.agent.leases import LeaseKeeper
from swarmd.agent.waiting import SteadyClock
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.spec import SECOND
from swarmd.model.storage.homes import LeaseRenewal
from swarmd.ports import Timestamp

log = logging.getLogger(__name__)

#: Asks the leader for a renewal through any manager, and returns the extension that it grants, in
#: nanoseconds.  Raises SwarmError.
type AskRenewal = Callable[[LeaseRenewal], Awaitable[int]]

#: A renewal is overdue after a third of the lease.  A lease lasts at least four heartbeats, so that
#: happens only if a heartbeat was missed.
_OVERDUE_DIVISOR = 3
_RETRY_INTERVAL_S = 1.0
_EXTENSION_TIMEOUT_S = 3.0
#: A lease shorter than this could expire before systemd's usual watchdog restarts a hung swarmd.
_SHORT_LEASE = 90 * SECOND
_POLL_INTERVAL_S = 0.02


class LeaseRenewer:
    """Renews the leases from heartbeats, and by separate requests when those are overdue.

    `may_serve` returns False while the leader counts the node as down.  `wake` notifies the agent
    of a renewal.
    """

    def __init__(
        self,
        leases: LeaseKeeper,
        ask: AskRenewal | None,
        may_serve: Callable[[], bool],
        wake: Callable[[], None],
    ) -> None:
        self._leases = leases
        self._ask_leader = ask
        self._may_serve = may_serve
        self._wake_agent = wake
        #: wakes `run` when the leader has sent different leases
        self.learned = Bell()
        #: whether the leader has renewed the leases since this process started
        self._has_renewed = False

    @property
    def has_short_lease(self) -> bool:
        """Whether a fenced slot's lease is too short to wait for systemd's usual watchdog."""
        is_short = 0 < self._leases.find_shortest() < _SHORT_LEASE
        return is_short and self._leases.has_fences and self._has_renewed

    def on_answer(self, sent_at: Timestamp) -> None:
        """Renew the leases from a message that the leader has answered.

        If a slot of this node may fail over, nothing is renewed while `may_serve` returns False:
        the leader then counts the node as down, and may be moving the slot.
        """
        if not self._leases.has_fences:
            self._leases.renew(sent_at)
        elif self._may_serve():
            self.renew(sent_at)

    def renew(self, sent_at: Timestamp, extension: int = 0) -> None:
        """Renew the leases, whatever the state of the engine."""
        self._has_renewed = True
        self._leases.renew(sent_at, extension)
        self._wake_agent()

    async def run(self, clock: SteadyClock) -> None:
        """Ask other managers while the leases are overdue and have not expired, until cancelled."""
        while self._ask_leader:
            shortest_lease = self._leases.find_shortest()
            if not shortest_lease:
                await self.learned.wait()
                continue
            age = clock.now() - self._leases.renewed_at
            overdue_age = shortest_lease // _OVERDUE_DIVISOR
            if age < overdue_age:
                await self.learned.wait((overdue_age - age) / SECOND + _POLL_INTERVAL_S)
                continue
            has_expired = age >= shortest_lease
            if has_expired or not await self._request(clock, is_stopping=False):
                await asyncio.sleep(_RETRY_INTERVAL_S)

    async def extend(self, clock: SteadyClock, fences: FenceKeeper) -> None:
        """Extend the leases for a restart, and wait until the disk and the fences have the new time."""
        if not self._leases.find_shortest():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_EXTENSION_TIMEOUT_S):
                if await self._request(clock, is_stopping=True):
                    renewed_at = self._leases.renewed_at
                    while self._leases.saved_at < renewed_at or not fences.is_renewed(renewed_at):  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_INTERVAL_S)
                    return
        if self._may_serve():
            log.warning("the leases were not extended, so a slow restart may stop their slots")

    async def _request(self, clock: SteadyClock, *, is_stopping: bool) -> bool:
        """Ask the leader for a renewal, and return whether it was granted."""
        sent_at = clock.now()
        if self._ask_leader and self._may_serve():
            # If this fails, the lease expires, and the task's status reports that.
            with contextlib.suppress(SwarmError):
                request = LeaseRenewal(labels=self._leases.labels, is_stopping=is_stopping)
                extension = await self._ask_leader(request)
                self.renew(sent_at, extension)
                self._leases.save()
                log.debug("renewed the leases outside the session")
                return True
        return False
