"""The suspicion timers, and the members that have confirmed each suspicion.

A member that fails a probe is a *suspect*, and is declared dead unless it refutes that before its
timer expires.  All times are *own time*: the time on a clock that pauses while this process is
stalled (see `stall_clock`).
"""

import msgspec

from swarmd.gossip.settings import GossipSettings
from swarmd.gossip.suspicion import expected_confirmations, shortest_s, timeout_s
from swarmd.ports import Seconds


class _Suspicion(msgspec.Struct, kw_only=True):
    began_at: Seconds
    expires_at: Seconds
    #: the timeout once all expected confirmations have arrived
    shortest_s: Seconds
    #: how many confirmations are expected
    expected: int
    #: when the suspect is next notified directly
    notify_at: Seconds
    #: the first accuser and those that confirmed it, in order
    accusers: list[str]


class Suspects:
    """The suspicions by node id.  A parameter named `own` is the current own time."""

    def __init__(self, settings: GossipSettings) -> None:
        self._settings = settings
        self._suspicions: dict[str, _Suspicion] = {}

    def __contains__(self, node_id: str) -> bool:
        return node_id in self._suspicions

    def __len__(self) -> int:
        return len(self._suspicions)

    def suspect(self, node_id: str, by: str, live_count: int, own: Seconds) -> None:
        """Start a suspicion timer for a node, replacing one from an earlier incarnation."""
        expected = expected_confirmations(live_count, self._settings.confirmations)
        shortest = shortest_s(
            live_count, self._settings.probe_interval_s, self._settings.suspicion_multiplier
        )
        self._suspicions[node_id] = _Suspicion(
            began_at=own,
            expires_at=own + self._timeout_s(0, expected, shortest),
            shortest_s=shortest,
            expected=expected,
            notify_at=own + shortest / 2,
            accusers=[by],
        )

    def confirm(self, node_id: str, by: str, own: Seconds) -> bool:
        """Record that `by` suspects the node too, and return whether that shortened the timeout."""
        suspicion = self._suspicions[node_id]
        # The first accuser is no confirmation, so this is the count once `by` is added.
        confirmations = len(suspicion.accusers)
        if by in suspicion.accusers or confirmations > suspicion.expected:
            return False
        suspicion.accusers.append(by)
        duration_s = self._timeout_s(confirmations, suspicion.expected, suspicion.shortest_s)
        suspicion.expires_at = max(own, suspicion.began_at + duration_s)
        return True

    def clear(self, node_id: str) -> None:
        """End the suspicion of a node that refuted it, died or left."""
        self._suspicions.pop(node_id, None)

    def due(self) -> Seconds:
        """Return the own time of the next notification or expiry; infinity if there is none."""
        suspicions = self._suspicions.values()
        deadlines = (min(suspicion.expires_at, suspicion.notify_at) for suspicion in suspicions)
        return min(deadlines, default=float("inf"))

    def to_call(self, own: Seconds) -> list[str]:
        """Return the sorted ids of the suspects to contact directly now.

        A refutation may get lost, so a suspect is contacted after half of the shortest timeout, and
        again after every further quarter.
        """
        due_ids = []
        for node_id, suspicion in sorted(self._suspicions.items()):
            if own >= suspicion.notify_at:
                suspicion.notify_at = own + suspicion.shortest_s / 4
                due_ids.append(node_id)
        return due_ids

    def expired(self, own: Seconds) -> list[str]:
        """Return the sorted ids of the suspects whose timeout has passed; they stay until `clear`."""
        return sorted(
            node_id
            for node_id, suspicion in self._suspicions.items()
            if suspicion.expires_at <= own
        )

    def _timeout_s(self, confirmations: int, expected: int, shortest: Seconds) -> Seconds:
        """Return the suspicion timeout after this many of the `expected` confirmations."""
        longest = shortest * self._settings.suspicion_stretch
        return timeout_s(confirmations, expected, shortest, longest)
