"""Turns demands into a number of replicas, by the rules of Kubernetes' HPA.  It does no I/O.

Each metric recommends a number, and the highest counts.  A service shrinks to the highest
recommendation of its scale-down window, and grows to the lowest of its scale-up window.  The
windows are not stored: a new leader starts them again, which can only delay a change.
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
        """Return the next decision, which equals `current` if there is nothing to record."""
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
        bound = ""
        if room and replicas > room.replicas:
            replicas, bound = room
        self._decided = replicas
        return Scaling(
            replicas=replicas,
            why=current.why if replicas == current_replicas else why,
            problem=self._debounce_problem(current.problem, demands, now),
            bound=bound,
        )

    def _stabilize(
        self, policy: Policy, current_replicas: int, recommended: int, now: Timestamp
    ) -> int:
        """Record a recommendation, and return the number of replicas that the windows allow."""
        if current_replicas != self._decided:  # the first decision, or the service was woken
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
        base = min(count for count, at in self._last_had_at.items() if at > now - GROWTH_PERIOD)
        growth_limit = max(2 * base, base + GROWTH_TASKS)
        scaled_up = max(current_replicas, min(lowest, growth_limit))
        return min(scaled_up, highest)

    def _debounce_problem(self, recorded: str, demands: Sequence[Demand], now: Timestamp) -> str:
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
    """Return the change that stores a decision, or none if the service has changed since `seen`."""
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
    """Return the change that starts one task, if the service is at zero and connections wake it."""
    service = view.service(service_id)
    policy = policy_of(view.spec(service)) if service else None
    if not (service and policy and policy.wakes) or view.scaled_spec(service).replicas:
        return []
    return rescaled(view, service, Scaling(replicas=1, why="a connection arrived"))
