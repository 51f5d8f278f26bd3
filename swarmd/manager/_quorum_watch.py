"""Tells the receivers that there is no leader, and that there is one again; runs on every manager.

Nothing can be committed meanwhile, so the manager that has told a receiver notes that on its own disk,
and sends the all-clear too.  Managers that reach each other take turns, and ask before they send.
"""

import asyncio
import contextlib
import logging
from collections.abc import Mapping, Sequence

from swarmd.errors import NoLeaderError, PartlyDeliveredError, SwarmError, UnavailableError
from swarmd.health.find import Found
from swarmd.health.notify import messages
from swarmd.health.notify.addresses import address_of
from swarmd.health.notify.incidents import CALM
from swarmd.health.problem import BRIEF
from swarmd.health.quorum import find_lost_quorum, list_alarms
from swarmd.lib.tasks import convert_bugs
from swarmd.manager._unapplied import read_latest
from swarmd.model.base import Record
from swarmd.model.receiver import Incident, Notice, Receiver
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Peer, Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.raft.member import RaftDriver
from swarmd.store.find import managers_of
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_FILE = "quorum-alarm"
_INTERVAL_S: Seconds = 2.0
_RETRY_S: Seconds = 30.0
_CALL_TIMEOUT_S: Seconds = 3.0

#: By the receiver's id: the incidents of which it has had no all-clear.
_Told = dict[str, Mapping[str, Incident]]


class _Standing(Record, frozen=True, kw_only=True):
    """What a manager tells another that has no leader."""

    hears_leader: bool = False
    #: the ids of the receivers that it has told
    told: tuple[str, ...] = ()


class QuorumWatch:
    """One manager's watch for a leader."""

    def __init__(self, store: Store, raft: RaftDriver, ports: Ports, links: ConnectionPool) -> None:
        self._store = store
        self._raft = raft
        self._ports = ports
        self._links = links
        self._had_leader = True
        #: when that last changed
        self._since: Timestamp = 0
        #: the state during this outage, once it was needed
        self._view: View | None = None
        self._told: _Told = {}

    async def answer(self, _peer: Peer, _payload: bytes) -> bytes:
        """Answer another manager with a `_Standing`."""
        return pack(_Standing(hears_leader=self._raft.hears_leader, told=tuple(self._told)))

    async def find_problems(self) -> Found:
        """The lost quorum and its effects.  Raises NoLeaderError unless this is a voter without one."""
        status = self._raft.status()
        if self._had_leader or self._raft.hears_leader or not status.is_voter:
            raise NoLeaderError
        view = self._view or await read_latest(self._store, self._raft, self._ports.clock)
        self._view = view
        own = next(
            (manager.node_id for manager in managers_of(view) if manager.raft_id == status.id), ""
        )
        reached = {member.id for member in status.members if member.is_connected}
        return find_lost_quorum(view, own, reached, self._since, self._store.now())

    async def run(self) -> None:
        """Run until cancelled."""
        disk = self._ports.disk
        with contextlib.suppress(SwarmError):  # a damaged file costs one all-clear
            stored = await disk.run(lambda: disk.read(_FILE))
            self._told = unpack(stored, _Told) if stored else {}
        self._since = self._store.now()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._observe())
            while True:
                await asyncio.sleep(_INTERVAL_S)
                if not await (self._send_all_clears() if self._had_leader else self._send_alarms()):
                    await asyncio.sleep(_RETRY_S)

    async def _observe(self) -> None:
        while True:
            if self._raft.hears_leader != self._had_leader:
                self._had_leader = not self._had_leader
                self._since = self._store.now()
                self._view = None
            await asyncio.sleep(_INTERVAL_S)

    async def _send_alarms(self) -> bool:
        """Returns False if a message has failed."""
        status = self._raft.status()
        others = [
            member.id for member in status.members if member.is_connected and member.id != status.id
        ]
        turn = 1 + sum(other < status.id for other in others)
        if self._store.now() - self._since < turn * BRIEF:
            return True
        try:
            found = await self.find_problems()
        except NoLeaderError:
            return True
        view = self._view or self._store.view()
        alarms = [
            alarm
            for alarm in list_alarms(view, found, self._store.now())
            if alarm.id not in self._told
        ]
        standings = await self._ask_managers(view, others) if alarms else []
        if any(standing.hears_leader for standing in standings):
            return True  # that leader reports this manager
        told = {receiver_id for standing in standings for receiver_id in standing.told}
        results = [
            await self._send(alarm, alarm.outbox, alarm.incidents)
            for alarm in alarms
            if alarm.id not in told
        ]
        return all(results)

    async def _send_all_clears(self) -> bool:
        """Returns False if a message has failed."""
        now = self._store.now()
        results = []
        if now - self._since >= CALM:
            for receiver_id, incidents in list(self._told.items()):
                receiver = self._store.glance().receivers().get(receiver_id)
                if receiver is None:
                    await self._note(receiver_id, {})
                elif now >= receiver.muted_until:
                    ends = [
                        messages.all_clear(*pair, self._since, "") for pair in incidents.items()
                    ]
                    results.append(await self._send(receiver, ends, {}))
        return all(results)

    async def _ask_managers(self, view: View, raft_ids: Sequence[str]) -> list[_Standing]:
        """One that is older than 0.5 does not answer, and tells nobody."""
        standings = []
        for place in (manager for manager in managers_of(view) if manager.raft_id in raft_ids):
            with contextlib.suppress(SwarmError, TimeoutError):
                async with asyncio.timeout(_CALL_TIMEOUT_S):
                    call = self._links.call(place.address, methods.QUORUM, b"", timeout_s=None)
                    standings.append(unpack(await call, _Standing))
        return standings

    async def _send(
        self, receiver: Receiver, notices: Sequence[Notice], incidents: Mapping[str, Incident]
    ) -> bool:
        """Returns whether the message has arrived.  `incidents` are those that are open afterwards."""
        message = messages.message(receiver, messages.next_notices(notices), {})
        try:
            sending = self._ports.notifier.send(address_of(self._ports.crypto, receiver), message)
            await convert_bugs(sending, UnavailableError, UnavailableError)
        except UnavailableError as error:
            extra = {"receiver": receiver.name, "reason": str(error)}
            log.warning("could not send a notification", extra=extra)
            if not isinstance(error, PartlyDeliveredError):
                return False
        await self._note(receiver.id, incidents)
        return True

    async def _note(self, receiver_id: str, incidents: Mapping[str, Incident]) -> None:
        self._told = {
            key: told for key, told in {**self._told, receiver_id: incidents}.items() if told
        }
        disk = self._ports.disk
        data = pack(self._told) if self._told else b""
        try:
            await disk.run(lambda: disk.write(_FILE, data) if data else disk.delete(_FILE))
        except OSError as error:
            log.warning("a notification may be sent again", extra={"reason": str(error)})
