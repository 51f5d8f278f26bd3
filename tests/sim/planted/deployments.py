"""Bugs that break the five rules of deployments."""

import pytest

from swarmd.agent.worker import Worker
from swarmd.api.writes import atomic as decide_atomic
from swarmd.dispatcher.control import jobs, monitor, restart, rollback, update, versions
from swarmd.dispatcher.scheduler import readiness
from swarmd.dispatcher.server import Dispatcher
from swarmd.sim.outcome import Mix
from swarmd.stacks import progress
from tests.sim.planted import stories
from tests.sim.planted.bug import Seed, breaks


def under(fault: str) -> Seed:
    return Seed(0, Mix(application=True, managers=1, workers=2, faults=(fault,)))


@breaks(
    "a rollback goes to a version that has worked",
    stories.two_broken_releases_in_a_row,
    "never worked",
)
def a_rollback_to_the_previous_spec(patch: pytest.MonkeyPatch) -> None:
    for module in (rollback, update):
        patch.setattr(module, "way_back", versions.previous)


@breaks(
    "a lost task comes back in its slot's version",
    stories.a_task_lost_while_an_update_is_paused,
    "a broken version",
)
def a_restart_in_the_newest_version(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(restart, "slot_version", lambda _view, service, _old: service.task_version)


@breaks("a release waits for its own migration", under("image-pushed"), "before migration")
def any_migration_counted(patch: pytest.MonkeyPatch) -> None:
    def has_completed(view: object, service: object) -> bool:
        return any(task.state == "complete" for task in view.tasks_of(service.id).values())

    patch.setattr(readiness, "has_completed", has_completed)


@breaks(
    "a status from before a power cut meets no condition",
    stories.a_power_cut_after_which_the_database_is_late,
    "the power cut",
)
def silent_nodes_trusted(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Dispatcher, "is_silent", lambda *_: False)


@breaks("every deployment ends", stories.a_broken_migration, "deployment has not ended")
def a_migration_that_gave_up_awaited(patch: pytest.MonkeyPatch) -> None:
    for module in (readiness, progress):
        patch.setattr(module, "given_up_task", lambda *_: None)


@breaks(
    "an atomic deployment ends without its client",
    stories.an_atomic_deployment_whose_client_is_killed,
    "atomic deployment",
)
def a_killed_client_awaited(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(decide_atomic, "ABANDONED", 1 << 60)


@breaks("an engine's restart is no result of a task", under("engine-away"), "stopped by its host")
def an_engine_restart_unnoticed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Worker, "engine_stopped", lambda _worker: None)


@breaks("a reboot uses no attempt", under("power"), "used an attempt")
def an_interruption_counted(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(restart, "_is_attempt", lambda task: task.is_terminal)


@breaks("work that ends may exit with 0", stories.a_new_migration, "did its work, and failed")
def a_migration_judged_like_a_server(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(monitor, "is_exit_success", lambda *_: False)
    patch.setattr(monitor.Monitor, "_counts_as_failure", lambda *_: True)


@breaks(
    "a job keeps to its time limit",
    stories.a_scheduled_job_that_does_not_end,
    "outlasts its time limit",
)
def a_time_limit_ignored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(jobs, "time_limit", lambda _labels: 0)
