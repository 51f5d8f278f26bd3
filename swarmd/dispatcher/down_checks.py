"""The checks that the dispatcher makes before it marks a node down on gossip's report.

A node is down early only if gossip reports it dead and, for `CONFIRM_S`, neither its session nor its
host answers.  The host is asked by knocking at the node's port: its kernel accepts or refuses the
connection however starved the daemon is.  While the host answers, the node keeps the deadline of its
heartbeats.

If the host is known to answer knocks, they begin when gossip first suspects the node, so that both
waits pass together.  Behind a firewall only the daemon can answer, and it gets one after the other.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Protocol

import msgspec

from swarmd.dispatcher.sessions import CONFIRM_S, Sessions
from swarmd.lib.bell import Bell
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.ports import Clock, Seconds

log = logging.getLogger(__name__)

#: Knocks within CONFIRM_S.  The kernel would repeat a lost one only after a second.
KNOCKS = 10
#: A suspicion is followed for so many knocks; gossip's longest, among 30,000 nodes, lasts 3.6 s.
_MOST_KNOCKS = 5 * KNOCKS
#: Hosts that are knocked at together; each takes up to KNOCKS sockets.
_MOST_HOSTS = 50


class Answer(Enum):
    """The result of probing a node's port."""

    ALIVE = "alive"
    #: the host refused the connection: only the daemon is gone
    REFUSED = "refused"
    SILENT = "silent"
    #: another node has its address by now
    ANOTHER = "another"


class Witness(Protocol):
    """Evidence other than heartbeats of whether a node is alive."""

    def dead(self) -> Iterable[NodeID]:
        """The nodes that gossip currently reports dead."""
        ...

    def is_alive(self, node_id: NodeID, /) -> bool:
        """Whether gossip currently reports the node alive."""
        ...

    async def ask(self, node: Node) -> Answer:
        """Probe the node's port; takes CONFIRM_S at most."""
        ...

    async def is_host_up(self, node: Node) -> bool:
        """Whether the node's kernel accepts or refuses a connection; takes CONFIRM_S at most."""
        ...


class Report(Enum):
    """Why a node is checked."""

    #: it opened a session: find out whether its host answers knocks
    CAME = "came"
    SUSPECTED = "suspected"
    DEAD = "dead"
    #: its daemon announced its stop
    LEFT = "left"


class _Check(msgspec.Struct, kw_only=True):
    node: Node
    #: SUSPECTED becomes DEAD when gossip decides so
    report: Report
    #: a heartbeat after this ends the check
    since: Seconds


class DownChecks:
    """Checks the nodes that are reported, and ends the deadlines of the dead in `sessions`.

    `ask_session` makes a node's agent send a heartbeat.
    """

    def __init__(
        self,
        sessions: Sessions,
        witness: Witness,
        clock: Clock,
        ask_session: Callable[[NodeID], None],
    ) -> None:
        self._sessions, self._witness, self._clock = sessions, witness, clock
        self._ask_session = ask_session
        #: rung when a node was found dead
        self.found = Bell()
        #: nodes whose host answered a knock when their session began
        self._knockable: set[NodeID] = set()
        #: how many were left when those without a session were last dropped
        self._kept = 0
        #: the running checks that began with a suspicion
        self._early: dict[NodeID, _Check] = {}
        self._queue: asyncio.Queue[_Check] = asyncio.Queue()
        self._room = asyncio.Semaphore(_MOST_HOSTS)
        self._meetings = asyncio.Semaphore(_MOST_HOSTS * KNOCKS)

    def hear(self, node: Node | None, report: Report) -> None:
        """Queue a check of a node, unless it is down or removed."""
        if node is None or node.status.state is NodeState.DOWN:
            return
        early = self._early.get(node.id)
        if early and self._is_awaited(early) and report in {Report.SUSPECTED, Report.DEAD}:
            if report is Report.DEAD:
                early.report = report
            return
        check = _Check(node=node, report=report, since=self._clock.monotonic())
        if report is Report.SUSPECTED:
            if (
                node.id not in self._knockable and node.member is None
            ):  # Raft needs a manager's port
                return
            self._early[node.id] = check
        self._queue.put_nowait(check)

    async def run(self) -> None:
        """Make the checks, until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                check = await self._queue.get()
                is_new = check.report is Report.CAME
                group.create_task(self._meet(check.node) if is_new else self._check(check))

    async def _meet(self, node: Node) -> None:
        self._knockable.discard(node.id)
        async with self._meetings:
            if await self._witness.is_host_up(node):
                self._knockable.add(node.id)
        if len(self._knockable) > 2 * self._kept:  # so that a join seldom costs a walk over all
            self._knockable = set(filter(self._sessions.has, self._knockable))
            self._kept = len(self._knockable)

    async def _check(self, check: _Check) -> None:
        node = check.node
        if check.report is not Report.LEFT:
            self._ask_session(node.id)
        if check.report is not Report.LEFT and self._room.locked():
            self._sessions.unchecked[node.id] = check.since
        is_silent = await self._stays_silent(check, KNOCKS)
        self._sessions.unchecked.pop(node.id, None)
        if self._early.get(node.id) is check:
            del self._early[node.id]
        if check.report is Report.SUSPECTED or not self._is_awaited(check):
            return
        if is_silent:
            # After a goodbye, a host that has never answered may be behind a firewall.
            if check.report is Report.DEAD:
                self._confirm(check)
        elif check.report is Report.DEAD and await self._witness.ask(node) is Answer.ANOTHER:
            await asyncio.sleep(CONFIRM_S)
            self._confirm(check)
        else:
            await self._watch_host(check)

    async def _watch_host(self, check: _Check) -> None:
        """While a daemon has time to return, notice if its host goes too, as in a reboot.

        A firewall that rejects answers only once a second, so the silence must last twice as long.
        """
        log.info("a node's daemon is silent, but its host answers", extra={"node": check.node.id})
        while self._is_awaited(check):
            await asyncio.sleep(CONFIRM_S)
            self._ask_session(check.node.id)  # any member can gossip that a node has left
            if await self._stays_silent(check, 2 * KNOCKS):
                self._confirm(check)
                return

    async def _stays_silent(self, check: _Check, count: int) -> bool:
        """Whether `count` knocks pass without an answer of host or session; more while it is a suspect.

        Knocks are counted, not seconds: a leader that stalls has not asked meanwhile.
        """
        knocks: list[asyncio.Task[bool]] = []

        def is_unanswered() -> bool:
            return self._is_awaited(check) and not any(k.done() and k.result() for k in knocks)

        async with self._room, asyncio.TaskGroup() as group:
            while (is_silent := is_unanswered()) and len(knocks) < (
                _MOST_KNOCKS if check.report is Report.SUSPECTED else count
            ):
                knocks.append(group.create_task(self._witness.is_host_up(check.node)))
                await asyncio.sleep(CONFIRM_S / KNOCKS)
            for knock in knocks:
                knock.cancel()
        return is_silent

    def _is_awaited(self, check: _Check) -> bool:
        return self._sessions.is_awaited(check.node.id, check.since)

    def _confirm(self, check: _Check) -> None:
        self._sessions.confirmed_dead(check.node.id, check.since, self._clock.monotonic())
        self.found.ring()
