"""Sends an alarm to each receiver when the swarm loses its leader, and later an all-clear.

This runs on every manager.  Nothing can be committed without a leader, so the manager that has sent
an alarm notes that on its own disk, and later also sends the all-clear.  To avoid duplicates,
managers that reach each other take turns in the order of their Raft ids, and each asks the others
whom they have notified before it sends.  A *receiver* is a configured destination for messages.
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

_STATE_FILE = "quorum-alarm"
_INTERVAL_S: Seconds = 2.0
_RETRY_DELAY_S: Seconds = 30.0
_CALL_TIMEOUT_S: Seconds = 3.0
#: A client waits for the answers about disks, and most managers that are asked are down.
_DISK_TIMEOUT_S: Seconds = 1.0

#: Receiver id → the incidents that were reported to it, and have had no all-clear.
_OpenIncidents = dict[str, Mapping[str, Incident]]


class _WatchStatus(Record, frozen=True, kw_only=True):
    """A manager's answer to another manager that has no leader."""

    hears_leader: bool = False
    #: the ids of the receivers to which this manager has sent an alarm
    told: tuple[str, ...] = ()
    is_disk_full: bool = False


class QuorumWatch:
    """Watches on one manager whether there is a leader, and notifies the receivers."""

    def __init__(self, store: Store, raft: RaftDriver, ports: Ports, links: ConnectionPool) -> None:
        self._store = store
        self._raft = raft
        self._ports = ports
        self._links = links
        self._had_leader = True
        #: when `_had_leader` last changed
        self._since: Timestamp = 0
        #: the cluster's state during this outage, which is read when it is first needed
        self._view: View | None = None
        self._open_incidents: _OpenIncidents = {}

    async def answer(self, _peer: Peer, _payload: bytes) -> bytes:
        """Answer another manager with a `_WatchStatus`."""
        status = _WatchStatus(
            hears_leader=self._raft.hears_leader,
            told=tuple(self._open_incidents),
            is_disk_full=not self._raft.has_room,
        )
        return pack(status)

    async def find_problems(self) -> Found:
        """Return the lost quorum and its effects.

        Raises NoLeaderError unless this manager is a voter that has no leader.
        """
        status = self._raft.status()
        if self._had_leader or self._raft.hears_leader or not status.is_voter:
            raise NoLeaderError
        view = self._view or await read_latest(self._store, self._raft, self._ports.clock)
        self._view = view
        own_node_id = next(
            (manager.node_id for manager in managers_of(view) if manager.raft_id == status.id), ""
        )
        reached: set[str] = {member.id for member in status.members if member.is_connected}
        unreached = [member.id for member in status.members if not member.is_connected]
        answers = await self._ask_managers(view, unreached, _DISK_TIMEOUT_S)
        full = [raft_id for raft_id, answer in answers.items() if answer.is_disk_full]
        if not self._raft.has_room:
            full.append(status.id)
            reached.update(answers)  # it has closed its Raft connections itself
        now = self._store.now()
        return find_lost_quorum(view, own_node_id, reached, self._since, now, full=full)

    async def run(self) -> None:
        """Run until cancelled."""
        disk = self._ports.disk
        with contextlib.suppress(SwarmError):  # with a damaged file, one all-clear is not sent
            stored = await disk.run(lambda: disk.read(_STATE_FILE))
            self._open_incidents = unpack(stored, _OpenIncidents) if stored else {}
        self._since = self._store.now()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._observe())
            while True:
                await asyncio.sleep(_INTERVAL_S)
                if self._had_leader:
                    has_succeeded = await self._send_all_clears()
                else:
                    has_succeeded = await self._send_alarms()
                if not has_succeeded:
                    await asyncio.sleep(_RETRY_DELAY_S)

    async def _observe(self) -> None:
        while True:
            if self._raft.hears_leader != self._had_leader:
                self._had_leader = not self._had_leader
                self._since = self._store.now()
                self._view = None
            await asyncio.sleep(_INTERVAL_S)

    async def _send_alarms(self) -> bool:
        """Send the alarms that no manager has sent yet.  Return False if a message has failed."""
        status = self._raft.status()
        # A manager with a full disk has closed its Raft connections, but can still call the others.
        other_ids = [
            member.id
            for member in status.members
            if member.id != status.id and (member.is_connected or not self._raft.has_room)
        ]
        # Each manager with a lower Raft id gets one more period (`BRIEF`) to send first.
        turn = 1 + sum(other < status.id for other in other_ids)
        if self._store.now() - self._since < turn * BRIEF:
            return True
        try:
            problems = await self.find_problems()
        except NoLeaderError:
            return True
        view = self._view or self._store.view()
        alarms = [
            alarm
            for alarm in list_alarms(view, problems, self._store.now())
            if alarm.id not in self._open_incidents
        ]
        if not alarms:
            return True
        answers = (await self._ask_managers(view, other_ids, _CALL_TIMEOUT_S)).values()
        if any(answer.hears_leader for answer in answers):
            return True  # the swarm has a leader, which reports that this manager is cut off
        notified_ids = {receiver_id for answer in answers for receiver_id in answer.told}
        results = [
            await self._send(alarm, alarm.outbox, alarm.incidents)
            for alarm in alarms
            if alarm.id not in notified_ids
        ]
        return all(results)

    async def _send_all_clears(self) -> bool:
        """Send the all-clears that are due.  Return False if a message has failed."""
        now = self._store.now()
        results = []
        if now - self._since >= CALM:  # the leader has been back for long enough
            for receiver_id, incidents in list(self._open_incidents.items()):
                receiver = self._store.glance().receivers().get(receiver_id)
                if receiver is None:
                    await self._store_incidents(receiver_id, {})
                elif now >= receiver.muted_until:
                    all_clears = [
                        messages.all_clear(key, incident, self._since, "")
                        for key, incident in incidents.items()
                    ]
                    results.append(await self._send(receiver, all_clears, {}))
        return all(results)

    async def _ask_managers(
        self, view: View, raft_ids: Sequence[str], timeout_s: Seconds
    ) -> dict[str, _WatchStatus]:
        """Ask these managers at the same time, and return the answers by Raft id."""
        answers: dict[str, _WatchStatus] = {}

        async def ask(raft_id: str, address: str) -> None:
            with contextlib.suppress(SwarmError, TimeoutError):
                async with asyncio.timeout(timeout_s):
                    call = self._links.call(address, methods.QUORUM, b"", timeout_s=None)
                    answers[raft_id] = unpack(await call, _WatchStatus)

        async with asyncio.TaskGroup() as group:
            for manager in managers_of(view):
                if manager.raft_id in raft_ids:
                    group.create_task(ask(manager.raft_id, manager.address))
        return answers

    async def _send(
        self, receiver: Receiver, notices: Sequence[Notice], incidents: Mapping[str, Incident]
    ) -> bool:
        """Send notices, and return whether they have arrived.

        `incidents` are those that stay open afterwards.
        """
        message = messages.message(receiver, messages.next_notices(notices), {})
        try:
            sending = self._ports.notifier.send(address_of(self._ports.crypto, receiver), message)
            await convert_bugs(sending, UnavailableError, UnavailableError)
        except UnavailableError as error:
            extra = {"receiver": receiver.name, "reason": str(error)}
            log.warning("could not send a notification", extra=extra)
            if not isinstance(error, PartlyDeliveredError):
                return False
        await self._store_incidents(receiver.id, incidents)
        return True

    async def _store_incidents(self, receiver_id: str, incidents: Mapping[str, Incident]) -> None:
        updated = {**self._open_incidents, receiver_id: incidents}
        self._open_incidents = {
            key: still_open for key, still_open in updated.items() if still_open
        }
        disk = self._ports.disk
        data = pack(self._open_incidents) if self._open_incidents else b""
        try:
            await disk.run(
                lambda: disk.write(_STATE_FILE, data) if data else disk.delete(_STATE_FILE)
            )
        except OSError as error:
            log.warning("a notification may be sent again", extra={"reason": str(error)})
