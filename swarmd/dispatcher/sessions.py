"""Tracks the sessions, and so which nodes are alive as far as the leader can tell.

A node that sends no heartbeat for three periods is DOWN.  Gossip speeds this up: a node that it
reports dead is DOWN if neither its session nor its host answers for `CONFIRM_S` (see `down_checks`).

Three situations must not be mistaken for a node's death: - The leader stalls.  `expire` runs after
pending input was read, and a call of it that comes late postpones every deadline by the same delay.
- The network breaks at the leader's end.  If more than a third of the nodes (two at least) would
expire within one window, no node expires for `DOUBT_S`. - A node announces its stop.  It then has
`DISCONNECTED_S` to return.

Source: swarmkit manager/dispatcher/nodes.go (grace = 3 periods; 6 after a change of leader).
"""

import math
from collections.abc import Iterable, Sequence
from enum import Enum

import msgspec

from swarmd.model.ids import NodeID
from swarmd.ports import Seconds

#: A node is down after this many heartbeat periods without a heartbeat.
GRACE_PERIODS = 3
#: How long the session and the host of a node that gossip reports have to answer.
CONFIRM_S: Seconds = 1.0
#: Grace period of a node that announced its stop.
DISCONNECTED_S: Seconds = 30.0
#: Node failures within this time count as one event.
WINDOW_S: Seconds = 5.0
#: If more than this share of the nodes fails together, the leader suspects its own network.
DOUBTED_SHARE = 1 / 3
#: How long the leader waits in that case before it marks the nodes down.
DOUBT_S: Seconds = 30.0
#: The interval between calls to `expire`.
TICK_S: Seconds = 0.25
#: A call that is later than this extends every deadline by its delay.
LATE_S: Seconds = 0.5


class Cause(Enum):
    """Why a node is considered down."""

    SILENT = "heartbeat failure"
    DEAD = "heartbeat failure: neither its daemon nor its host answers"
    GONE = "node left and did not come back"


class Session(msgspec.Struct, kw_only=True):
    """One node's session; mutable, owned by `Sessions`."""

    #: empty before its first registration with this leader
    id: str
    deadline: Seconds
    last_beat: Seconds
    cause: Cause = Cause.SILENT
    #: the node's registration is committed to the store
    is_recorded: bool = False


class Expired(msgspec.Struct, frozen=True, kw_only=True):
    """A node that is down."""

    node_id: NodeID
    cause: Cause


class Sessions:
    """The sessions and their deadlines, without I/O.

    All times are on the leader's monotonic clock.
    """

    def __init__(self, period_s: Seconds) -> None:
        #: the heartbeat period; a change takes effect at each agent's next heartbeat
        self.period_s = period_s
        self._sessions: dict[NodeID, Session] = {}
        #: a lower bound of all deadlines; `expire` need not scan the sessions before this time
        self._earliest_deadline: Seconds = math.inf
        self._last_tick: Seconds | None = None
        #: recent deaths: (when, node)
        self._deaths: list[tuple[Seconds, NodeID]] = []
        #: until this time no node expires, if many fail at once
        self._doubt_until: Seconds = float("-inf")
        #: nodes that are expected to be silent, because an operator declared them lost
        self.expected: frozenset[NodeID] = frozenset()
        #: the nodes whose check is queued behind others, each with the time of gossip's report; a
        #: node is removed when its check ends
        self.unchecked: dict[NodeID, Seconds] = {}

    # ---- input

    def takeover(self, node_ids: Iterable[NodeID], now: Seconds) -> None:
        """After an election, give a fresh grace period to each node that has not registered."""
        grace = 2 * GRACE_PERIODS * self.period_s
        for node_id in node_ids:
            fresh = Session(id="", deadline=now + grace, last_beat=now)
            self._sessions.setdefault(node_id, fresh)
        self._track_deadline(now + grace)

    def register(self, node_id: NodeID, session_id: str, now: Seconds) -> str:
        """Start a session; return the id of the one that it replaces, or ""."""
        old = self._sessions.get(node_id)
        grace = GRACE_PERIODS * self.period_s
        self._sessions[node_id] = Session(id=session_id, deadline=now + grace, last_beat=now)
        self._track_deadline(now + grace)
        return old.id if old else ""

    def beat(self, node_id: NodeID, session_id: str, now: Seconds) -> bool:
        """Record a heartbeat, and return whether the session is current.

        If it is not, the node must register again.
        """
        session = self._sessions.get(node_id)
        if session is None or session.id != session_id:
            return False
        session.last_beat = now
        session.deadline = now + GRACE_PERIODS * self.period_s
        session.cause = Cause.SILENT
        self._track_deadline(session.deadline)
        return True

    def is_current(self, node_id: NodeID, session_id: str) -> bool:
        """Return whether this is the node's session."""
        session = self._sessions.get(node_id)
        return session is not None and session.id == session_id

    def has(self, node_id: NodeID) -> bool:
        """Return whether the node has registered with this leader and is not down."""
        session = self._sessions.get(node_id)
        return session is not None and session.id != ""

    def recorded(self, node_id: NodeID, session_id: str) -> None:
        """Note that the registration of this session is committed to the store."""
        if self.is_current(node_id, session_id):
            self._sessions[node_id].is_recorded = True

    def is_silent(self, node_id: NodeID) -> bool:
        """Return whether the node has not reported to this leader, seems dead, or is stopping."""
        session = self._sessions.get(node_id)
        if session is None or not session.is_recorded or session.cause is not Cause.SILENT:
            return True
        return self._last_tick is not None and session.deadline <= self._last_tick

    def is_awaited(self, node_id: NodeID, since: Seconds) -> bool:
        """Return whether the node is not down yet, and has sent no heartbeat after `since`."""
        session = self._sessions.get(node_id)
        return session is not None and session.last_beat <= since

    def leave(self, node_id: NodeID, session_id: str, now: Seconds) -> None:
        """Record an agent's orderly stop; it has `DISCONNECTED_S` to return."""
        session = self._sessions.get(node_id)
        if session is not None and session.id == session_id:
            session.deadline = now + DISCONNECTED_S
            session.cause = Cause.GONE
            self._track_deadline(session.deadline)

    def confirmed_dead(self, node_id: NodeID, asked_at: Seconds, now: Seconds) -> None:
        """Expire a node that gossip reported dead and whose host did not answer.

        A heartbeat after `asked_at` keeps it alive.
        """
        session = self._sessions.get(node_id)
        if session is not None and session.last_beat <= asked_at:
            session.deadline = min(session.deadline, now)
            session.cause = Cause.DEAD
            self._track_deadline(session.deadline)

    def _track_deadline(self, deadline: Seconds) -> None:
        self._earliest_deadline = min(self._earliest_deadline, deadline)

    # ---- output

    def expire(self, now: Seconds) -> Sequence[Expired]:
        """Forget and return the nodes whose deadline has passed, earliest first.

        Call this every TICK_S, after handling pending input.  A node returned once is not returned
        again unless it registers again.
        """
        self._extend_deadlines_after_stall(now)
        if now < self._earliest_deadline:
            return ()
        self._earliest_deadline = min(
            (session.deadline for session in self._sessions.values()), default=math.inf
        )
        due = sorted(
            (
                (session.deadline, node_id)
                for node_id, session in self._sessions.items()
                if session.deadline <= now
            ),
        )
        if not due or self._should_defer_expiry(due, now):
            return ()
        expired = []
        for _, node_id in due:
            session = self._sessions.pop(node_id)
            expired.append(Expired(node_id=node_id, cause=session.cause))
            if node_id not in self.expected:
                self._deaths.append((now, node_id))
        return expired

    def _extend_deadlines_after_stall(self, now: Seconds) -> None:
        last_tick = self._last_tick
        self._last_tick = now
        if last_tick is None:
            return
        lateness = now - last_tick - TICK_S
        if lateness > LATE_S:
            for session in self._sessions.values():
                session.deadline += lateness

    def _should_defer_expiry(self, due: Sequence[tuple[Seconds, NodeID]], now: Seconds) -> bool:
        """Return whether so many nodes fail at once that the leader itself may be at fault."""
        self._deaths = [(at, node_id) for at, node_id in self._deaths if at > now - WINDOW_S]
        failing = {node_id for _, node_id in due}
        failing.update(
            node_id for node_id, since in self.unchecked.items() if self.is_awaited(node_id, since)
        )
        failures = len(failing - self.expected) + len(self._deaths)
        total = len(self._sessions) + len(self._deaths)
        if failures < 2 or failures <= total * DOUBTED_SHARE:
            return False
        # Do not start another wait right after one has ended, or these nodes would never expire.
        if self._doubt_until < now - WINDOW_S:
            self._doubt_until = now + DOUBT_S
        return now < self._doubt_until

    @property
    def is_in_doubt(self) -> bool:
        """Whether the last `expire` held back because too many nodes seemed dead at once."""
        return self._last_tick is not None and self._last_tick < self._doubt_until

    def check(self) -> None:
        """Assert the invariants.

        `expire` misses no deadline, and only a dead node has a deadline before its last heartbeat.
        """
        assert all(
            session.deadline >= self._earliest_deadline for session in self._sessions.values()
        )
        assert all(
            session.deadline >= session.last_beat or session.cause is Cause.DEAD
            for session in self._sessions.values()
        )
