"""Bugs in schedules, autoscaling, rebalancing, sticky slots, topology and priorities."""

import pytest

from swarmd.dispatcher.control import jobs, preempt, rebalance
from swarmd.dispatcher.scheduler import filters, topology
from swarmd.model.scheduling.autoscale import Policy
from swarmd.model.service import JobStatus
from swarmd.sim.outcome import Mix
from swarmd.volumes import phases
from tests.sim.planted import stories
from tests.sim.planted.bug import Seed, breaks

SMALL = Mix(fleet=True, managers=1, workers=2, faults=("container-dies",))


@breaks("a due time starts at most one run", Seed(0, SMALL), "without a new due time")
def the_start_of_a_run_not_stored(patch: pytest.MonkeyPatch) -> None:
    def next_run(job: JobStatus, now: int) -> JobStatus:
        started_at = now if job.iteration else job.started_at
        return JobStatus(iteration=job.iteration + 1, started_at=started_at)

    patch.setattr(jobs, "next_run", next_run)


@breaks("a due time starts a run", Seed(0, SMALL), "a due run did not start")
def a_late_run_skipped(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(jobs, "LATE", 0)


@breaks("autoscaling stays within its limits", Seed(0, SMALL), "outside")
def scaling_limits_ignored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Policy, "limited", lambda _policy, replicas: replicas)


@breaks("a move has a gain", Seed(2, SMALL), "without a gain")
def the_gain_of_a_move_overrated(patch: pytest.MonkeyPatch) -> None:
    gain = rebalance._Spread._gain
    patch.setattr(rebalance._Spread, "_gain", lambda *given: [one + 1 for one in gain(*given)])


@breaks("a slot meets its volume", Seed(0, SMALL), "away from the volume")
def homes_not_read(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(filters, "list_eligible_homes", lambda _view, _task: [])


@breaks(
    "topology constraints hold",
    stories.a_service_that_wants_each_host_once,
    "picky: task .* against",
)
def other_tasks_not_counted(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(topology.Tally, "allows", lambda _tally, _node: True)


@breaks(
    "only a higher priority preempts",
    stories.an_urgent_service_in_a_full_swarm,
    "urgent was preempted",
)
def priorities_reversed(patch: pytest.MonkeyPatch) -> None:
    priority_of = preempt.priority_of
    patch.setattr(preempt, "priority_of", lambda *given: 1000 - priority_of(*given))


@breaks("a slot starts on the newest copy", Seed(0, SMALL), "the newest copy has")
def the_last_changes_not_copied(patch: pytest.MonkeyPatch) -> None:
    planned = phases._list_phases
    patch.setattr(
        phases, "_list_phases", lambda op: tuple(p for p in planned(op) if p != "offline")
    )
