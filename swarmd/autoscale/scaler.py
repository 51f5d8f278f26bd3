"""Turns demands into a number of replicas, as Kubernetes does.  This module does no I/O.

A `Demand` is the number of tasks that one metric asks for.  The algorithm is that of Kubernetes'
Horizontal Pod Autoscaler.

Each metric recommends a number, and the highest counts.  A service shrinks to the highest
recommendation of its scale-down window, and grows to the lowest of its scale-up window.  A window
is a period that ends now.  Past recommendations are kept only in memory, so a new leader starts
with empty windows, which can only delay a change.
"""

import math
from collections.abc import Sequence

import msgspec

from swarmd.autoscale.demand import Demand
from swarmd.dispatcher.scheduler.quota import Room, room_for
from swarmd.model.reason import Cause, Reason
from swarmd.model.scheduling.autoscale import Policy, policy_of
from swarmd.model.scheduling.schedule import unknown_zone_problem
from swarmd.model.service import Scaling, Service
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutService
from swarmd.store.view import View

#: Within this period a service at most doubles, or gains GROWTH_TASKS if that is more.
GROWTH_PERIOD = 15 * SECOND
GROWTH_TASKS = 4
#: A problem is recorded once it has lasted this long: new tasks and nodes have no figures at first.
PROBLEM_DELAY = 20 * SECOND


class Scaler:
    """The recent recommendations for one service."""

    def __init__(self) -> None:
        #: When each number of replicas was last recommended.
        self._last_recommended_at: dict[int, Timestamp] = {}
        #: When the service last had each number of replicas.
        self._last_had_at: dict[int, Timestamp] = {}
        self._decided: int | None = None
        self._problem_since: Timestamp | None = None

    def decide(
        self,
        policy: Policy,
        current: Scaling,
        demands: Sequence[Demand],
        now: Timestamp,
        room: Room | None = None,
    ) -> Scaling:
        """Return the next decision, which equals `current` if there is nothing to record.

        `room` says how many replicas the stack's quota allows.  It is None if no quota applies.
        """
        current_replicas = current.replicas
        replicas = 0
        why = ""
        if zone := policy.unknown_zone:
            problem = unknown_zone_problem(zone, "it cannot follow the timetable")
            demands = [*demands, Demand(problem=problem)]
        if demands:
            highest = max(demands, key=lambda demand: _recommend(policy, current_replicas, demand))
            recommended = _recommend(policy, current_replicas, highest)
            replicas = self._stabilize(policy, current_replicas, recommended, now)
            why = highest.text
        scheduled = policy.scheduled(now)
        if scheduled > replicas or not demands:
            replicas = scheduled
            why = f"the timetable asked for {scheduled}"
        replicas = policy.limited(replicas)
        limiting_quota_text = ""
        if room and replicas > room.replicas:
            replicas = room.replicas
            limiting_quota_text = room.bound
        self._decided = replicas
        return Scaling(
            replicas=replicas,
            why=current.why if replicas == current_replicas else why,
            problem=self._debounce_problem(current.problem, demands, now),
            bound=limiting_quota_text,
        )

    def _stabilize(
        self, policy: Policy, current_replicas: int, recommended: int, now: Timestamp
    ) -> int:
        """Record a recommendation, and return the number of replicas that the windows allow."""
        if current_replicas != self._decided:
            # This scaler did not choose the current number: it has just started, or a connection
            # has scaled the service up from zero.  Count that number as recommended a moment ago,
            # so that the windows delay the next change.
            self._last_recommended_at[current_replicas] = now - 1
        self._last_recommended_at[recommended] = now
        self._last_had_at[current_replicas] = now
        lowest = min(
            count for count, at in self._last_recommended_at.items() if at >= now - policy.up_window
        )
        highest = max(
            count
            for count, at in self._last_recommended_at.items()
            if at >= now - policy.down_window
        )
        recent_minimum = min(
            count for count, at in self._last_had_at.items() if at > now - GROWTH_PERIOD
        )
        growth_limit = max(2 * recent_minimum, recent_minimum + GROWTH_TASKS)
        scaled_up = max(current_replicas, min(lowest, growth_limit))
        return min(scaled_up, highest)

    def _debounce_problem(self, recorded: str, demands: Sequence[Demand], now: Timestamp) -> str:
        """Return the text about missing metrics to store.  `recorded` is the text stored now.

        A new problem replaces the stored text only after it has lasted for `PROBLEM_DELAY`.
        """
        problem = "; ".join(dict.fromkeys(demand.problem for demand in demands if demand.problem))
        if problem in ("", recorded):
            self._problem_since = None
            return problem
        if self._problem_since is None:
            self._problem_since = now
        if now - self._problem_since < PROBLEM_DELAY:
            return recorded
        self._problem_since = None
        return problem


def _recommend(policy: Policy, current_replicas: int, demand: Demand) -> int:
    # Round, because sums of floats are inexact.
    low = round(demand.low, 9)
    high = round(demand.high, 9)
    if low > current_replicas * (1 + policy.tolerance):
        return policy.limited(math.ceil(low))
    if high < current_replicas * (1 - policy.tolerance):
        return policy.limited(math.ceil(high))
    return current_replicas


def current_scaling(view: View, service: Service) -> Scaling:
    """Return the stored decision, or the number that replaces it under the current limits."""
    replicas = view.scaled_spec(service).replicas
    stored = service.scaling
    if stored is None:
        return Scaling(replicas=replicas)
    if stored.replicas == replicas:
        return stored
    return Scaling(replicas=replicas, why="its limits changed", problem=stored.problem)


def rescaled(view: View, seen: Service, scaling: Scaling | None) -> list[Change]:
    """Return the change that stores the decision `scaling` in the service's record.

    `seen` is the record on which the decision was based.  The result is empty if the service has
    changed since, is stopped, or no longer has enough room in its stack's quota.
    """
    service = view.service(seen.id)
    if not service or (service.spec_version, service.scaling) != (seen.spec_version, seen.scaling):
        return []
    if service.is_stopped or seen.is_stopped:
        return []
    if scaling and (room := room_for(view, service)) and scaling.replicas > room.replicas:
        return []  # another service has taken the room meanwhile
    reason = None
    if scaling and scaling.replicas != view.scaled_spec(service).replicas:
        reason = Reason(Cause.AUTOSCALED, scaling.why)
    return [PutService(record=msgspec.structs.replace(service, scaling=scaling), reason=reason)]


def woken(view: View, service_id: str) -> list[Change]:
    """Return the change that scales a service from zero to one replica, after a connection came.

    The result is empty if the service has replicas, or its policy does not scale from zero.
    """
    service = view.service(service_id)
    policy = policy_of(view.spec(service)) if service else None
    if not (service and policy and policy.wakes) or view.scaled_spec(service).replicas:
        return []
    return rescaled(view, service, Scaling(replicas=1, why="a connection arrived"))
