"""Tasks wait for an optional dependency while that is on its way, and no longer."""

import pytest

from swarmd.model.settings import DEPENDS_ON, DEPENDS_ON_OPTIONAL
from swarmd.model.spec import Placement
from swarmd.model.task import NOT_HEALTHY, ContainerStatus, TaskState
from tests.unit.dispatcher.cluster import spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked

PROCESS = ContainerStatus(container_id="c", pid=7)


def ask_for_web(cluster: Checked, dependency: str = "db:healthy") -> None:
    cluster.ask(spec(labels={DEPENDS_ON_OPTIONAL: dependency}))


def has_started(cluster: Checked) -> bool:
    return bool(cluster.tasks()[0].node_id)


@pytest.mark.parametrize(
    ("condition", "state", "err", "starts"),
    [
        ("healthy", TaskState.STARTING, "", False),
        ("healthy", TaskState.RUNNING, "", True),
        ("healthy", TaskState.STARTING, NOT_HEALTHY, True),
        ("healthy", TaskState.FAILED, "exit 1", True),
        ("started", TaskState.PREPARING, "", False),
        ("started", TaskState.REJECTED, "no such image", True),
        ("completed", TaskState.RUNNING, "", False),
        ("completed", TaskState.COMPLETE, "", True),
        ("completed", TaskState.FAILED, "exit 1", True),
    ],
)
def test_the_wait_ends_with_success_or_failure(
    condition: str, state: TaskState, err: str, *, starts: bool
) -> None:
    cluster = Checked()
    cluster.ask(spec(name="db"))
    ask_for_web(cluster, f"db:{condition}")
    assert not has_started(cluster)
    cluster.report("db", state, container=PROCESS, err=err)
    assert has_started(cluster) == starts


def test_nobody_waits_for_one_that_is_absent() -> None:
    cluster = Checked()
    ask_for_web(cluster)
    assert has_started(cluster)


@pytest.mark.parametrize(
    "parts",
    [
        {"placement": Placement(constraints=("node.labels.absent==yes",))},
        {"labels": {DEPENDS_ON: "absent"}},
    ],
)
def test_nobody_waits_for_one_that_cannot_be_placed(parts: dict[str, object]) -> None:
    cluster = Checked()
    cluster.ask(spec(name="db", **parts))
    ask_for_web(cluster)
    assert has_started(cluster)


@pytest.mark.parametrize(
    ("state", "starts"), [(TaskState.RUNNING, False), (TaskState.FAILED, True)]
)
def test_what_it_waits_for_counts_too(state: TaskState, *, starts: bool) -> None:
    cluster = Checked()
    cluster.ask(spec(name="disk"))
    cluster.ask(spec(name="db", labels={DEPENDS_ON: "disk:healthy"}))
    ask_for_web(cluster)
    assert not has_started(cluster)
    cluster.report("disk", state, container=PROCESS)
    assert has_started(cluster) == starts


def test_one_that_is_required_too_is_required() -> None:
    cluster = Checked()
    cluster.ask(spec(labels={DEPENDS_ON_OPTIONAL: "db,cache", DEPENDS_ON: "db"}))
    assert cluster.errors() == {"waiting for db to be created"}
