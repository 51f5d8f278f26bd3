"""A service's deployments and past tasks, and what its buttons and plans say."""

import pytest
from msgspec.structs import replace

from swarmd.api.extensions import history
from swarmd.console.client import Json
from swarmd.model.node import NodeState
from swarmd.model.task import VACATED
from swarmd.store.entry import Delete, Kind, PutNode
from swarmd.wire.times import rfc3339
from tests.unit.api.backed_up import backed_up
from tests.unit.api.fake_cluster import worker
from tests.unit.console.helpers.timeline import MINUTE, create_web, end_first_slot
from tests.unit.console.parts import Daemon, Page, release

TIMELINE = "/api/services/web/timeline"


async def act(page: Page, **action: object) -> None:
    plan = await page.ok("/api/actions/plan", {"id": "web", **action})
    await page.ok("/api/actions/apply", {"id": "web", "version": plan["version"], **action})


async def test_releases_and_rollbacks_are_deployments_but_scaling_is_not(
    daemon: Daemon, page: Page
) -> None:
    await create_web(daemon)
    await act(page, action="scale", replicas=3)
    await release(daemon, "web", "busybox:2")
    await act(page, action="rollback")
    deployments = (await page.ok(TIMELINE))["deployments"]
    assert [(deployment["Action"], deployment["Image"]) for deployment in deployments] == [
        ("create", "busybox:latest"),
        ("update", "busybox:2"),
        ("rollback", "busybox:latest"),
    ]


async def test_the_history_fills_the_gaps_that_deleted_tasks_leave(
    daemon: Daemon, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create_web(daemon)
    await end_first_slot(daemon, VACATED, *["exit 3"] * 4, VACATED)
    past = await page.ok(TIMELINE)
    stored = await page.ok("/api/services/web/tasks")
    assert len(past["tasks"]) == 2
    tasks = [task for task in past["tasks"] + stored if task["slot"] == 1]
    tasks.sort(key=lambda task: task["created"])
    ends = [past["since"], *(task["since"] for task in tasks[:-1])]
    assert [task["created"][:16] for task in tasks] == [end[:16] for end in ends]
    assert [number for number, task in enumerate(tasks) if task["isPlannedEnd"]] == [0, 5]

    monkeypatch.setattr(history, "_MAX_TIMELINE_EVENTS", 2)
    assert (await page.ok(TIMELINE))["since"][:16] == ends[-1][:16]


async def test_a_past_task_ends_when_its_node_went_down(daemon: Daemon, page: Page) -> None:
    cluster = daemon.cluster
    node = worker("n2")
    await cluster.commit(PutNode(record=node))
    await create_web(daemon)
    (task_id,) = cluster.view().tasks_on("n2")
    down = replace(node, status=replace(node.status, state=NodeState.DOWN, since=cluster.now))
    await cluster.commit(PutNode(record=down))
    await cluster.settle()
    lost_at = rfc3339(cluster.now)
    cluster.now += 10 * MINUTE
    await cluster.commit(Delete(kind=Kind.TASK, id=task_id))
    (task,) = (await page.ok(TIMELINE))["tasks"]
    assert (task["state"], task["since"][:16]) == ("lost", lost_at[:16])


@pytest.mark.parametrize(
    ("change", "target"),
    [
        ({"action": "scale", "replicas": 3}, "2 replicas"),
        ({"action": "restart"}, "the previous settings"),
        ("busybox:2", "busybox:latest"),
        (f"busybox:latest@sha256:{'a' * 64}", "the previous busybox:latest"),
    ],
)
async def test_a_rollback_names_its_target(
    daemon: Daemon, page: Page, change: Json | str, target: str
) -> None:
    await create_web(daemon)
    await (release(daemon, "web", change) if isinstance(change, str) else act(page, **change))
    async with page.stream("/state") as stream:
        (row,) = (await stream.receive_json())["tables"]["services"].values()
    assert row["rollbackTarget"] == target


@pytest.mark.parametrize("can_move", [False, True])
async def test_a_drain_says_which_services_go_down(
    daemon: Daemon, page: Page, can_move: bool
) -> None:
    await backed_up(daemon.api)
    await create_web(daemon)
    other = worker("n2")
    if not can_move:  # no data moves to an older node by itself
        other = replace(other, description=replace(other.description, feature_level=11))
    await daemon.cluster.commit(PutNode(record=other))
    drain = {"action": "availability", "id": "n1", "availability": "drain"}
    differences = (await page.ok("/api/actions/plan", drain))["differences"]
    found = {difference["Name"]: difference["GoesDown"] for difference in differences}
    assert found == {"host-n1": False, "db": not can_move, "web": False}
