"""The metrics of scheduled backups."""

import pytest

from swarmd.api.extensions.metrics import of_backups
from swarmd.model.cluster import HOUR
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Action, Phase
from tests.unit.api.backed_up import backed_up, good, operation
from tests.unit.api.fake_cluster import START, Api, FakeCluster, service

STATE = {"service": "", "slot": 0}


@pytest.fixture
async def cluster() -> FakeCluster:
    made = FakeCluster()
    await made.found()
    await backed_up(Api(made))
    return made


def served(cluster: FakeCluster, now: int = START) -> dict[tuple[str, ...], float]:
    return {
        (one.name.removeprefix("swarmd_backup_"), *one.labels.values()): one.value
        for metric in of_backups(cluster.view(), now)
        for one in metric.samples
    }


@pytest.mark.parametrize(("whose", "slot"), [({}, "db.1"), (STATE, "")])
async def test_a_good_backup_has_its_time_and_is_never_overdue(
    cluster: FakeCluster, whose: dict[str, object], slot: str
) -> None:
    await cluster.commit(operation(Action.BACKUP, Phase.DONE, START, backup=good(START), **whose))
    assert served(cluster, START + 100 * HOUR) == {
        ("success_timestamp_seconds", slot): START / SECOND,
        ("overdue_seconds", slot): 0,
        ("failed", slot, "backup"): 0,
    }


@pytest.mark.parametrize("phase", [Phase.QUEUED, Phase.ONLINE, Phase.FAILED])
async def test_a_backup_is_overdue_after_two_hours(cluster: FakeCluster, phase: Phase) -> None:
    last = good(START - 24 * HOUR)
    await cluster.commit(operation(Action.BACKUP, phase, START, owed_since=START, backup=last))
    assert served(cluster, START + 2 * HOUR)["overdue_seconds", "db.1"] == 0
    assert served(cluster, START + 3 * HOUR) == {
        ("success_timestamp_seconds", "db.1"): last.at / SECOND,
        ("overdue_seconds", "db.1"): 3 * 3600,
        ("failed", "db.1", "backup"): phase is Phase.FAILED,
    }


async def test_only_what_a_schedule_runs_counts_as_failed(cluster: FakeCluster) -> None:
    await cluster.commit(*(operation(action, Phase.FAILED, START) for action in Action))
    failed = {("failed", "db.1", action): 1 for action in ("backup", "trial", "prune")}
    assert served(cluster) == {("overdue_seconds", "db.1"): 0, **failed}


@pytest.mark.parametrize("whose", [{"slot": 3}, {"service": "removed"}, {"service": "web"}])
async def test_a_slot_that_is_no_longer_backed_up_is_left_out(
    cluster: FakeCluster, whose: dict[str, object]
) -> None:
    await Api(cluster).create(service("web"))
    await cluster.commit(operation(Action.BACKUP, Phase.FAILED, START, owed_since=START, **whose))
    assert served(cluster, START + 3 * HOUR) == {}
