"""Jobs with a schedule.  The cluster's clock begins at 00:16 UTC."""

from datetime import datetime

import msgspec
import pytest

from swarmd.api.extensions.job_runs import decide_run
from swarmd.api.writes import service as decide_service
from swarmd.errors import InvalidArgumentError
from swarmd.explain.service import explain
from swarmd.model.spec import GlobalJob, ServiceMode, ServiceSpec
from swarmd.model.task import TaskState
from swarmd.model.validation.validate import check_service, normalised
from tests.unit.dispatcher.cluster import Cluster, no_delay
from tests.unit.dispatcher.control.helpers.jobs import files, finish, job, service

HOUR = 3600
DAY = 86400


def nightly(at: str = "0 3 * * *", *, total: int = 1, **parts: object) -> ServiceSpec:
    labels = {
        f"swarmd.{name.replace('_', '-')}": parts.pop(name) for name in _LABELS if name in parts
    }
    return job(total, total, labels={"swarmd.schedule": at, **labels}, **parts)


_LABELS = ("time_zone", "concurrency", "catch_up")


def runs(cluster: Cluster) -> int:
    return service(cluster).job.iteration


def asked(wanted: ServiceSpec) -> Cluster:
    cluster = Cluster()
    cluster.ask(wanted)
    cluster.settle()
    return cluster


def test_a_job_waits_for_its_time_and_runs_once_each_day() -> None:
    cluster = asked(nightly(total=2))
    cluster.pass_time(2 * HOUR)
    assert (runs(cluster), cluster.tasks()) == (0, [])
    for day in range(1, 4):
        cluster.pass_time(HOUR)
        assert (runs(cluster), len(cluster.running())) == (day, 2)
        finish(cluster)
        cluster.pass_time(DAY - HOUR)
        assert (runs(cluster), cluster.running()) == (day, [])


def test_a_new_schedule_does_not_catch_up_on_times_before_it_was_set() -> None:
    cluster = asked(nightly(catch_up="yes"))
    cluster.pass_time(2 * HOUR)
    cluster.ask(nightly("0 1 * * *", catch_up="yes"))
    cluster.pass_time(2 * HOUR)
    cluster.commit(
        *decide_service.roll_back(service(cluster).id, cluster.tables.index)(
            cluster.tables, cluster.now
        )
    )
    cluster.pass_time(HOUR)
    assert runs(cluster) == 0
    cluster.pass_time(DAY)
    assert runs(cluster) == 1


def test_a_schedule_uses_its_time_zone() -> None:
    cluster = asked(nightly("0 9 * * *", time_zone="Asia/Tokyo"))
    cluster.pass_time(DAY - 2000)
    assert runs(cluster) == 0
    cluster.pass_time(2000)
    assert runs(cluster) == 1


@pytest.mark.parametrize(
    ("evening", "counts"),
    [("2026-03-28T23:45Z", [0, 1, 1, 1]), ("2026-10-24T23:45Z", [1, 1, 1, 1])],
)
def test_one_run_starts_in_the_night_in_which_the_clocks_change(
    evening: str, counts: list[int]
) -> None:
    """Berlin skips 02:30 in March, and has it twice in October."""
    cluster = Cluster()
    cluster.now = int(datetime.fromisoformat(evening).timestamp()) * 10**9
    cluster.ask(nightly("30 2 * * *", time_zone="Europe/Berlin", concurrency="allow"))
    for count in counts:
        cluster.pass_time(HOUR)
        assert (runs(cluster), len(cluster.running())) == (count, count)


def test_an_active_run_is_kept_or_replaced_when_the_next_is_due() -> None:
    for wish, count in ({}, 1), ({"concurrency": "forbid"}, 1), ({"concurrency": "replace"}, 3):
        cluster = asked(nightly("0 * * * *", **wish))
        cluster.pass_time(3 * HOUR)
        assert (runs(cluster), len(cluster.running())) == (count, 1)
        finish(cluster)
        cluster.pass_time(HOUR)
        assert runs(cluster) == count + 1, "the time that was left out is not made up for"


@pytest.mark.parametrize(
    ("away_s", "wish", "count"), [(240, {}, 1), (600, {}, 0), (600, {"catch_up": "yes"}, 1)]
)
def test_a_run_missed_without_a_leader_starts_if_recent_or_with_catch_up(
    away_s: int, wish: dict[str, str], count: int
) -> None:
    """Three days without a leader are one run, not three."""
    cluster = asked(nightly(**wish))
    cluster.now = (2 * DAY + 3 * HOUR + away_s) * 10**9
    cluster.settle()
    assert runs(cluster) == count
    finish(cluster)
    cluster.pass_time(HOUR)
    assert runs(cluster) == count


def test_a_change_counts_from_the_next_run_on_and_force_runs_at_once() -> None:
    cluster = asked(nightly())
    cluster.ask(nightly(container_spec=files()))
    cluster.settle()
    assert (runs(cluster), cluster.tasks()) == (0, [])
    cluster.ask(nightly(container_spec=files(), force_update=1))
    cluster.settle()
    assert (runs(cluster), len(cluster.running())) == (1, 1)
    finish(cluster)
    cluster.pass_time(3 * HOUR)
    assert runs(cluster) == 2


def test_each_run_has_the_newest_data() -> None:
    cluster = Cluster()
    cluster.edit("one")
    cluster.ask(nightly(container_spec=files("one")))
    cluster.edit("two")
    cluster.pass_time(3 * HOUR)
    (task,) = cluster.running()
    spec = cluster.tables.spec_of(task)
    assert spec.task_template.container_spec.configs[0].config_id == "two"


@pytest.mark.parametrize("parts", [{"total": 3}, {"mode": ServiceMode(global_job=GlobalJob())}])
def test_runs_may_overlap_and_only_the_newest_is_retried(parts: dict) -> None:
    policy = no_delay(max_attempts=1)
    cluster = asked(nightly("0 * * * *", concurrency="allow", restart_policy=policy, **parts))
    cluster.pass_time(3 * HOUR)

    def fail(run: int) -> list[int]:
        tasks = [task for task in cluster.running() if task.job_iteration == run]
        finish(cluster, *tasks, state=TaskState.FAILED)
        return sorted(task.job_iteration for task in cluster.running())

    assert len(cluster.running()) == 9
    assert fail(1) == fail(3) == [2, 2, 2, 3, 3, 3]
    assert fail(3) == [2, 2, 2]
    assert fail(2) == []


def test_overlapping_runs_must_start_all_their_tasks_together() -> None:
    wanted = job(5, 2, labels=nightly(concurrency="allow").labels)
    with pytest.raises(InvalidArgumentError, match="raise --max-concurrent to 5"):
        check_service(normalised(wanted))


def test_arguments_apply_to_one_run_and_its_retries() -> None:
    cluster = Cluster()
    cluster.edit("old")
    cluster.ask(nightly(container_spec=files("old"), restart_policy=no_delay(max_attempts=1)))
    cluster.edit("new")
    cluster.commit(*decide_run("web", ("full",))(cluster.tables.view(), cluster.now))
    cluster.settle()

    def containers() -> list:
        return [cluster.tables.spec_of(t).task_template.container_spec for t in cluster.running()]

    for _ in range(2):
        assert containers() == [msgspec.structs.replace(files("new"), args=("full",))]
        finish(cluster, state=TaskState.FAILED)
    assert containers() == []
    cluster.pass_time(3 * HOUR)
    assert containers() == [files("new")]


def test_a_job_that_loses_its_schedule_waits_until_it_is_run() -> None:
    cluster = asked(nightly())
    for total in (1, 2):
        cluster.ask(job(total, total))
        cluster.pass_time(DAY)
        assert cluster.tasks() == []
    assert "`swarmd service run web`" in explain(cluster.tables, service(cluster)).cause
    cluster.commit(*decide_run("web", ())(cluster.tables.view(), cluster.now))
    cluster.settle()
    assert (len(cluster.running()), service(cluster).job.awaits_run) == (2, False)


def test_a_schedule_that_comes_back_starts_runs_again() -> None:
    cluster = asked(nightly())
    cluster.ask(job(1, 1))
    cluster.ask(nightly())
    assert not service(cluster).job.awaits_run
    cluster.pass_time(3 * HOUR)
    assert len(cluster.running()) == 1


def test_a_leader_that_lacks_the_time_zone_starts_no_run_and_says_so() -> None:
    cluster = Cluster()
    wanted = normalised(nightly(time_zone="Mars/Olympus"))
    cluster.commit(*decide_service.create("r", wanted, "")(cluster.tables.view(), cluster.now))
    cluster.pass_time(DAY)
    assert cluster.tasks() == []
    assert "time zone 'Mars/Olympus'" in explain(cluster.tables, service(cluster)).cause
    cluster.ask(nightly(catch_up="yes"))
    cluster.settle()
    assert cluster.tasks() == []
    cluster.pass_time(3 * HOUR)
    assert len(cluster.running()) == 1
