"""The checks that the dispatcher makes before it marks a node down on gossip's report.

A node is normally marked down when its heartbeats have been missing for too long.  It is marked
down sooner only if gossip reports it dead and, for `CONFIRM_S`, neither its session nor its host
answers.  The host is probed by dialling the node's port: the host's kernel accepts or refuses the
connection even if the daemon gets no CPU.  While the host answers, only the deadline for heartbeats
applies.

If the host is known to answer probes, the probes begin when gossip first suspects the node, and so
overlap with gossip's own wait.  Behind a firewall only the daemon can answer, so there the probes
begin only after gossip reports the node dead.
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

#: The number of probes within CONFIRM_S.  The kernel would retransmit a lost probe only after a
#: second.
KNOCKS = 10
#: The most probes for one suspicion.  Gossip's longest suspicion, among 30,000 nodes, lasts 3.6 s.
_MAX_PROBES = 5 * KNOCKS
#: The most hosts that are probed at the same time.  Each takes up to KNOCKS sockets.
_MAX_PARALLEL_HOSTS = 50


class Answer(Enum):
    """The result of probing a node's port."""

    ALIVE = "alive"
    #: the host refused the connection: only the daemon is gone
    REFUSED = "refused"
    SILENT = "silent"
    #: a different node answers, because it has taken over the address
    ANOTHER = "another"


class Witness(Protocol):
    """Evidence other than heartbeats of whether a node is alive."""

    def dead(self) -> Iterable[NodeID]:
        """Return the nodes that gossip currently reports dead."""
        ...

    def is_alive(self, node_id: NodeID, /) -> bool:
        """Return whether gossip currently reports the node alive."""
        ...

    async def ask(self, node: Node) -> Answer:
        """Probe the node's port, for at most CONFIRM_S."""
        ...

    async def is_host_up(self, node: Node) -> bool:
        """Return whether the node's kernel accepts or refuses a connection within CONFIRM_S."""
        ...


class Report(Enum):
    """Why a node is checked."""

    #: the node opened a session, and we find out whether its host answers probes
    CAME = "came"
    #: gossip suspects that the node is dead
    SUSPECTED = "suspected"
    #: gossip reports the node dead
    DEAD = "dead"
    #: the node's daemon announced its stop
    LEFT = "left"


class _Check(msgspec.Struct, kw_only=True):
    """One check of whether a node is still alive."""

    node: Node
    #: SUSPECTED becomes DEAD when gossip decides so
    report: Report
    #: when the check was requested; a heartbeat after this time ends the check
    since: Seconds


class DownChecks:
    """Checks the reported nodes, and expires the sessions of those that are dead.

    `ask_session` makes a node's agent send a heartbeat.
    """

    def __init__(
        self,
        sessions: Sessions,
        witness: Witness,
        clock: Clock,
        ask_session: Callable[[NodeID], None],
    ) -> None:
        self._sessions = sessions
        self._witness = witness
        self._clock = clock
        self._request_heartbeat = ask_session
        #: wakes the loop that expires sessions, when a node was found dead
        self.found = Bell()
        #: nodes whose host answered a probe when their session began
        self._probeable: set[NodeID] = set()
        #: the size of that set when nodes without a session were last pruned
        self._size_after_prune = 0
        #: the running checks that began with a suspicion
        self._early_checks: dict[NodeID, _Check] = {}
        self._queue: asyncio.Queue[_Check] = asyncio.Queue()
        self._check_limit = asyncio.Semaphore(_MAX_PARALLEL_HOSTS)
        self._first_probe_limit = asyncio.Semaphore(_MAX_PARALLEL_HOSTS * KNOCKS)

    def hear(self, node: Node | None, report: Report) -> None:
        """Queue a check of a node, unless it is down or removed."""
        if node is None or node.status.state is NodeState.DOWN:
            return
        early_check = self._early_checks.get(node.id)
        if (
            early_check
            and self._is_still_unheard(early_check)
            and report in {Report.SUSPECTED, Report.DEAD}
        ):
            if report is Report.DEAD:
                early_check.report = report
            return
        check = _Check(node=node, report=report, since=self._clock.monotonic())
        if report is Report.SUSPECTED:
            # Probe early only if the host is known to answer.  A manager's port counts as
            # reachable, because Raft needs it.
            if node.id not in self._probeable and node.member is None:
                return
            self._early_checks[node.id] = check
        self._queue.put_nowait(check)

    async def run(self) -> None:
        """Run the queued checks until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                check = await self._queue.get()
                is_new = check.report is Report.CAME
                group.create_task(
                    self._probe_new_node(check.node) if is_new else self._run_check(check)
                )

    async def _probe_new_node(self, node: Node) -> None:
        """Find out whether the host of a node with a new session answers probes."""
        self._probeable.discard(node.id)
        async with self._first_probe_limit:
            if await self._witness.is_host_up(node):
                self._probeable.add(node.id)
        # Prune only when the set has doubled, so that few joins cost a walk over all nodes.
        if len(self._probeable) > 2 * self._size_after_prune:
            self._probeable = set(filter(self._sessions.has, self._probeable))
            self._size_after_prune = len(self._probeable)

    async def _run_check(self, check: _Check) -> None:
        """Probe a reported node; confirm its death, or watch a host that still answers."""
        node = check.node
        if check.report is not Report.LEFT:
            self._request_heartbeat(node.id)
        if check.report is not Report.LEFT and self._check_limit.locked():
            self._sessions.unchecked[node.id] = check.since
        is_silent = await self._stays_silent(check, KNOCKS)
        self._sessions.unchecked.pop(node.id, None)
        if self._early_checks.get(node.id) is check:
            del self._early_checks[node.id]
        if check.report is Report.SUSPECTED or not self._is_still_unheard(check):
            return
        if is_silent:
            # Silence after an announced stop (LEFT) proves nothing: the host may be behind a
            # firewall, where only the daemon answered.
            if check.report is Report.DEAD:
                self._confirm_dead(check)
        elif check.report is Report.DEAD and await self._witness.ask(node) is Answer.ANOTHER:
            await asyncio.sleep(CONFIRM_S)
            self._confirm_dead(check)
        else:
            await self._watch_host(check)

    async def _watch_host(self, check: _Check) -> None:
        """Keep probing the host of a silent daemon, and confirm its death if the host stops too.

        That happens in a reboot, for example.  A firewall that rejects our probes may answer only
        once a second, so here the silence must last twice as long as in the first check.
        """
        log.info("a node's daemon is silent, but its host answers", extra={"node": check.node.id})
        while self._is_still_unheard(check):
            await asyncio.sleep(CONFIRM_S)
            self._request_heartbeat(check.node.id)  # any member can gossip that a node has left
            if await self._stays_silent(check, 2 * KNOCKS):
                self._confirm_dead(check)
                return

    async def _stays_silent(self, check: _Check, count: int) -> bool:
        """Return whether the host and the session stay silent for `count` probes.

        A node that is only suspected gets up to `_MAX_PROBES`.  The wait is counted in probes and
        not in seconds, because a leader that stalls sends no probes meanwhile.
        """
        probes: list[asyncio.Task[bool]] = []

        def is_unanswered() -> bool:
            return self._is_still_unheard(check) and not any(
                probe.done() and probe.result() for probe in probes
            )

        async with self._check_limit, asyncio.TaskGroup() as group:
            while is_silent := is_unanswered():
                # The limit is read anew, because gossip may report the node dead meanwhile.
                probe_limit = _MAX_PROBES if check.report is Report.SUSPECTED else count
                if len(probes) >= probe_limit:
                    break
                probes.append(group.create_task(self._witness.is_host_up(check.node)))
                await asyncio.sleep(CONFIRM_S / KNOCKS)
            for probe in probes:
                probe.cancel()
        return is_silent

    def _is_still_unheard(self, check: _Check) -> bool:
        """Return whether the node is not down yet, and has sent no heartbeat since the check began."""
        return self._sessions.is_awaited(check.node.id, check.since)

    def _confirm_dead(self, check: _Check) -> None:
        self._sessions.confirmed_dead(check.node.id, check.since, self._clock.monotonic())
        self.found.ring()
