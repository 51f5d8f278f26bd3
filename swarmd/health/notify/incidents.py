"""Decides what each receiver is told, and when.

A *receiver* is a destination of notifications, and an *incident* is a problem together with its
effects.  An incident is announced once its problem has outlasted its *grace time*, and ends with an
*all-clear*.  The receiver's record in the store lists the incidents that were announced, so a new
leader repeats none.  The timers are only in memory, so a new leader starts each grace time again.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from swarmd.health.find import Found
from swarmd.health.notify.messages import alert, all_clear
from swarmd.health.problem import BRIEF, MINUTE, Problem, Topic
from swarmd.model.receiver import Incident, Notice, Receiver, Severity
from swarmd.ports import Timestamp
from swarmd.store.view import View

#: An incident ends when its problem has been gone for this long.
CALM = MINUTE
#: The most open incidents of one receiver.  Further problems are announced when some have ended.
MOST_INCIDENTS = 500
#: The most notices in the outbox of one receiver.
MOST_NOTICES = 50
#: The most open incidents of one stack, so that one stack cannot use up a receiver's limit.
_MAX_INCIDENTS_PER_STACK = 25
#: A stack gets no further incident once this many are open, so that node failures still fit.
_MAX_INCIDENTS_FOR_STACKS = 400


class Watch:
    """Remembers when each problem was first and last seen."""

    def __init__(self, now: Timestamp) -> None:
        self._started_at = self._now = now
        self._first_seen_at: dict[str, Timestamp] = {}
        self._last_seen_at: dict[str, Timestamp] = {}
        #: The keys that were a problem, and have stayed unresolved since. It is None before the
        #: first call of `look`.
        self._open_keys: AbstractSet[str] | None = None
        #: the problems that have outlasted their grace time, each before its effects
        self._due_incidents: list[Sequence[Problem]] = []
        #: Maps an effect's key to that of its cause. An entry stays while the cause is being
        #: repaired.
        self._causes: dict[str, str] = {}
        #: The keys of problems that are not present now, but cannot be declared over yet.
        self._undecided: AbstractSet[str] = frozenset()
        #: For each key that has lately ended, the time of its end and the services that were scaled
        #: to zero then.
        self._recent_ends: dict[str, tuple[Timestamp, AbstractSet[str]]] = {}

    def look(self, found: Found, now: Timestamp) -> None:
        """Update the watch with the list of problems as of `now`."""
        incidents = defaultdict[str, list[Problem]](list)
        for problem in found.problems.values():
            incidents[problem.follows or problem.key].append(problem)
        self._now = now
        self._first_seen_at = {key: self._first_seen_at.get(key, now) for key in incidents}
        self._last_seen_at = {key: at for key, at in self._last_seen_at.items() if now - at < CALM}
        # An undecided key stays open only if it was open before.  For example, once a job has had a
        # good run, its next run is no reason to hold back the all-clear.
        previously_open = found.unresolved if self._open_keys is None else self._open_keys
        self._open_keys = found.problems.keys() | (found.unresolved & previously_open)
        self._last_seen_at.update(dict.fromkeys(self._open_keys, now))
        self._recent_ends = {
            key: end for key, end in self._recent_ends.items() if now - end[0] < 2 * CALM
        }
        self._recent_ends |= dict.fromkeys(previously_open - self._open_keys, (now, found.at_zero))
        self._undecided = found.unresolved - found.problems.keys()
        current_causes = {
            key: problem.follows for key, problem in found.problems.items() if problem.follows
        }
        # An effect stays linked to a cause that has gone away, until the cause's incident is over.
        causes_under_repair = {
            key: cause
            for key, cause in self._causes.items()
            if key in self._open_keys
            and cause in self._last_seen_at
            and cause not in found.problems
        }
        self._causes = current_causes | causes_under_repair
        self._due_incidents = [
            problems
            for key, problems in incidents.items()
            if (grace := problems[0].grace) is not None and now - self._first_seen_at[key] >= grace
        ]

    @property
    def lasting(self) -> list[Problem]:
        """The problems that have outlasted their grace time, and their effects."""
        return [problem for incident in self._due_incidents for problem in incident]

    def has_all_clear(self, receiver: Receiver) -> bool:
        """Return whether `advanced` would end one of the receiver's incidents."""
        return len(receiver.outbox) < MOST_NOTICES and any(map(self._is_over, receiver.incidents))

    def _is_over(self, key: str) -> bool:
        # A new leader must watch for a while before it can tell that a problem has stayed away.
        has_watched_long_enough = self._now - self._started_at >= CALM
        return key not in self._last_seen_at and has_watched_long_enough

    def _is_under_repair(self, problem: Problem, incidents: Mapping[str, Incident]) -> bool:
        """Return whether the problem is left over from an incident whose cause is being repaired."""
        cause = self._causes.get(problem.key, "")
        open_incident = incidents.get(cause) if cause in self._undecided else None
        return open_incident is not None and not _has_worsened(problem, open_incident)

    def _was_at_zero(self, key: str, service_id: str) -> bool:
        """Whether the service was scaled to zero when the problem ended.  True if unknown."""
        if key not in self._recent_ends:
            return True
        _, services_at_zero = self._recent_ends[key]
        return service_id in services_at_zero

    def advanced(self, view: View, receiver: Receiver) -> Receiver:
        """Return the receiver with a notice for each incident that has begun or ended."""
        if receiver.heartbeat:
            return receiver
        incidents = dict(receiver.incidents)
        outbox = list[Notice](receiver.outbox)
        for key, incident in receiver.incidents.items():
            if self._is_over(key) and len(outbox) < MOST_NOTICES:
                was_at_zero = self._was_at_zero(key, incident.service_id)
                fate = _describe_ending(view, incident, was_at_zero=was_at_zero)
                outbox.append(all_clear(key, incident, self._now - CALM, fate))
                del incidents[key]
        due = () if self._now < receiver.muted_until else self._due_incidents
        counts = Counter(incident.stack for incident in incidents.values())
        visible_incidents = (_filter_visible(receiver, problems) for problems in due)
        for problem, *effects in filter(None, visible_incidents):
            open_incident = incidents.get(problem.key)
            if not open_incident and self._is_under_repair(problem, incidents):
                continue
            is_new = (
                _is_news(problem, open_incident)
                if open_incident
                else _has_room(problem.stack, counts)
            )
            if is_new and len(outbox) < MOST_NOTICES:
                since = problem.since or self._first_seen_at[problem.follows or problem.key]
                outbox.append(alert(problem, effects, since))
                if not open_incident:
                    counts[problem.stack] += 1
                incidents[problem.key] = Incident(
                    title=problem.title,
                    since=since,
                    occasion=problem.spread_at or problem.occasion,
                    severity=problem.severity,
                    stack=problem.stack,
                    service_id=problem.service_id,
                    node_id=problem.node_id,
                )
        return replace(receiver, incidents=incidents, outbox=tuple(outbox))


def _has_worsened(problem: Problem, open_incident: Incident) -> bool:
    return (open_incident.severity, problem.severity) == (Severity.WARNING, Severity.CRITICAL)


def _is_news(problem: Problem, open_incident: Incident) -> bool:
    """Return whether an announced problem has worsened, spread or recurred since its notice."""
    has_worsened = _has_worsened(problem, open_incident)
    if problem.spread_at:
        # `spread_at` is imprecise, so a time shortly after the announced one counts as the same.
        return has_worsened or problem.spread_at > open_incident.occasion + BRIEF
    return has_worsened or problem.occasion != open_incident.occasion


def _describe_ending(view: View, incident: Incident, *, was_at_zero: bool) -> str:
    """Say how an incident has ended, such as "node removed".  Return "" for a normal recovery."""
    if incident.node_id:
        node = view.node(incident.node_id)
        return "" if node and not node.status.has_left else "node removed"
    if service := view.service(incident.service_id):
        return "scaled to 0" if was_at_zero and view.scaled_spec(service).slots == 0 else ""
    return "service removed" if incident.service_id else ""


def _has_room(stack: str, counts: Counter[str]) -> bool:
    """Return whether there is room for another incident.  `counts` has the open ones by stack."""
    if stack:
        return (
            counts[stack] < _MAX_INCIDENTS_PER_STACK and counts.total() < _MAX_INCIDENTS_FOR_STACKS
        )
    return counts.total() < MOST_INCIDENTS


def _filter_visible(receiver: Receiver, incident: Sequence[Problem]) -> Sequence[Problem]:
    """Return the incident's problems that match the receiver's severity and stacks.

    A node's problem is also included if one of its effects matches.
    """
    root, *effects = incident
    visible_effects = [effect for effect in effects if _concerns(receiver, effect)]
    if _concerns(receiver, root) or (visible_effects and root.topic is Topic.NODE):
        return [root, *visible_effects]
    return visible_effects


def _concerns(receiver: Receiver, problem: Problem) -> bool:
    is_bad_enough = receiver.severity is Severity.WARNING or problem.severity is Severity.CRITICAL
    is_about_this_receiver = problem.key == f"receiver/{receiver.name}"
    is_watched = not receiver.stacks or problem.stack in receiver.stacks
    return is_bad_enough and is_watched and not is_about_this_receiver
