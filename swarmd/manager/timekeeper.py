"""Keeps one manager's wrong clock from moving cluster time.

*Cluster time* is the clock by which the swarm dates its records and deadlines.  A follower takes it
from the leader.  A manager that becomes the leader before it has followed any leader asks the other
managers for the time first.  The leader slews cluster time towards the median of all managers' wall
clocks.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Sequence

from swarmd.errors import PreconditionError, SwarmError
from swarmd.model.base import Record
from swarmd.model.spec import SECOND
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Clock, Peer, Seconds, Timestamp
from swarmd.raft.member import RaftDriver
from swarmd.store.clock import choose_start, find_agreed_offset, find_median_offset
from swarmd.store.find import managers_of
from swarmd.store.store import Store
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_POLL_INTERVAL_S: Seconds = 10.0
_RETRY_INTERVAL_S: Seconds = 0.5
#: This timeout also bounds the error of a reading, so smaller differences are not corrected.
_CALL_TIMEOUT_S: Seconds = 1.0
_MAX_START_ATTEMPTS = 3


class ClockReading(Record, frozen=True, kw_only=True):
    """A manager's clocks."""

    wall: Timestamp
    #: None until the manager has been the leader, or has got cluster time from another manager
    cluster_time: Timestamp | None = None
    #: how many resets of cluster time it has applied
    resets: int = 0


class Timekeeper:
    """One manager's comparison of clocks; the store's `TimeSource`."""

    def __init__(self, store: Store, raft: RaftDriver, clock: Clock, links: ConnectionPool) -> None:
        self._store = store
        self._raft = raft
        self._clock = clock
        self._links = links
        #: the other managers' readings, each with the monotonic time at which it was taken
        self._readings: Sequence[tuple[ClockReading, Seconds]] = ()

    async def answer(self, _peer: Peer, _payload: bytes) -> bytes:
        """Answer another manager with a `ClockReading`."""
        store = self._store
        time = store.now() if store.time.is_synchronized else None
        return pack(ClockReading(wall=self._clock.wall(), cluster_time=time, resets=store.resets))

    async def run(self) -> None:
        """Follow the leader's time, or as the leader the managers' clocks, until cancelled."""
        time = self._store.time
        while True:
            if self._raft.leading_term() is None:
                await self._follow_leader()
            elif time.is_synchronized:
                await self._poll(self._list_peers())
                time.slew(self.read_reference(), self._clock.monotonic())
            await asyncio.sleep(_POLL_INTERVAL_S if time.is_synchronized else _RETRY_INTERVAL_S)

    async def synchronize(self) -> None:
        """Implement `TimeSource.synchronize`."""
        if self._store.time.is_synchronized:
            return
        peers = self._list_peers()
        for attempt in range(_MAX_START_ATTEMPTS):
            if attempt:
                await asyncio.sleep(_RETRY_INTERVAL_S)
            await self._poll(peers, until=self._is_time_known)
            if self._is_time_known() or len(self._readings) == len(peers):
                break
        if not self._store.time.is_synchronized:
            cluster_times = self._list_cluster_times()
            candidates = cluster_times or self._list_wall_times()
            self._adopt(choose_start(candidates, self._store.glance().time))
            self._store.time.cold_start_at = 0 if cluster_times else self._store.now()

    def read_reference(self) -> Timestamp:
        """Implement `TimeSource.read_reference`."""
        if self._raft.has_one_voter:
            return self._clock.wall()
        return self._store.now() + find_median_offset(self._list_offsets(), self._count_voters())

    async def measure_offset(self) -> int:
        """Return how far most managers' clocks are ahead of cluster time.

        Raises PreconditionError if no majority agrees.
        """
        await self._poll(self._list_peers())
        offset = find_agreed_offset(self._list_offsets(), self._count_voters())
        if offset is None:
            raise PreconditionError(
                "no majority of the managers agrees on the time: run `timedatectl set-ntp true` on "
                "each of them, then try again"
            )
        return offset

    async def _follow_leader(self) -> None:
        managers = managers_of(self._store.glance())
        leader = self._raft.leader
        await self._poll([manager.address for manager in managers if manager.raft_id == leader])
        if (times := self._list_cluster_times()) and self._raft.leader == leader:
            self._adopt(times[0])

    def _adopt(self, time: Timestamp) -> None:
        store = self._store
        time = max(time, store.glance().time)
        step_s = (time - store.now()) / SECOND
        if abs(step_s) > _CALL_TIMEOUT_S:
            log.info("taking the time of the other managers", extra={"step_s": step_s})
            store.time.set(time, self._clock.monotonic())
        store.time.is_synchronized = True

    async def _poll(
        self, addresses: Sequence[str], until: Callable[[], bool] | None = None
    ) -> None:
        """Replace the readings by those of the managers that answer in time."""
        readings: list[tuple[ClockReading, Seconds]] = []

        async def ask(address: str) -> None:
            if reading := await self._read_clocks(address):
                readings.append(reading)
                self._readings = readings
                if until and until():
                    for call in calls:
                        call.cancel()

        async with asyncio.TaskGroup() as group:
            calls = [group.create_task(ask(address)) for address in addresses]
        self._readings = readings

    async def _read_clocks(self, address: str) -> tuple[ClockReading, Seconds] | None:
        began = self._clock.monotonic()
        with contextlib.suppress(SwarmError, TimeoutError):
            async with asyncio.timeout(_CALL_TIMEOUT_S):
                answer = await self._links.call(address, methods.CLOCK, b"", timeout_s=None)
            if (took_s := self._clock.monotonic() - began) <= _CALL_TIMEOUT_S:
                return unpack(answer, ClockReading), began + took_s / 2
        return None

    def _list_peers(self) -> list[str]:
        """Return the addresses of the other voters.

        Raft says who they are, because in a recovery the records still have the lost managers.
        """
        status = self._raft.status()
        voters = {member.id for member in status.members if member.is_voter} - {status.id}
        managers = managers_of(self._store.glance())
        return [manager.address for manager in managers if manager.raft_id in voters]

    def _count_voters(self) -> int:
        return 1 + len(self._list_peers())

    def _is_time_known(self) -> bool:
        agreed = find_agreed_offset(self._list_offsets(), self._count_voters())
        return agreed is not None or bool(self._list_cluster_times())

    def _list_cluster_times(self) -> list[Timestamp]:
        return [
            reading.cluster_time + self._measure_age(taken_at)
            for reading, taken_at in self._readings
            if reading.cluster_time is not None and reading.resets == self._store.resets
        ]

    def _list_wall_times(self) -> list[Timestamp]:
        others = (
            reading.wall + self._measure_age(taken_at) for reading, taken_at in self._readings
        )
        return [self._clock.wall(), *others]

    def _list_offsets(self) -> list[int]:
        now = self._store.now()
        return [wall - now for wall in self._list_wall_times()]

    def _measure_age(self, taken_at: Seconds) -> int:
        return int((self._clock.monotonic() - taken_at) * SECOND)
