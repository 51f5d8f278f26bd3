"""What the list of problems says of tasks that wait, or are not ready."""

import pytest
from msgspec.structs import replace

from swarmd.store.entry import PatchTask, PutNode
from tests.unit.api.fake_cluster import Api, FakeCluster, service, worker


@pytest.fixture
async def api() -> Api:
    made = Api(FakeCluster())
    await made.cluster.found()
    return made


@pytest.mark.parametrize(
    ("reserved", "constraints", "text"),
    [
        ({"MemoryBytes": 9 << 30}, [], "no node has 9 GiB of memory free"),
        ({"NanoCPUs": 5 * 10**9}, ["node.role==worker"], "no suitable node has 5 cores free"),
        ({}, ["node.labels.disk==ssd"], "no node meets node.labels.disk==ssd"),
    ],
)
async def test_the_cause_names_what_is_lacking(
    api: Api, reserved: object, constraints: list[str], text: str
) -> None:
    await api.cluster.commit(PutNode(record=worker("n2")))
    spec = service(replicas=2)
    spec["TaskTemplate"]["Resources"] = {"Reservations": reserved}
    spec["TaskTemplate"]["Placement"] = {"Constraints": constraints}
    await api.create(spec)
    await api.cluster.settle()
    (problem,) = await api.get("problem_list")
    assert problem["Reason"] == f"web.1 and 1 more wait: {text}"


@pytest.mark.parametrize(
    ("constraint", "others"),
    [
        (
            "node.labels.disk==ssd",
            ["run it on host-n1, which lacks the least, if the constraint is right"],
        ),
        ("node.hostname==elsewhere", []),
    ],
)
async def test_a_constraint_that_no_node_meets_has_steps(
    api: Api, constraint: str, others: list[str]
) -> None:
    spec = service(replicas=1)
    spec["TaskTemplate"]["Placement"] = {"Constraints": [constraint]}
    await api.create(spec)
    await api.cluster.settle()
    (problem,) = await api.get("problem_list")
    first, *rest = (step["Purpose"] for step in problem["Steps"])
    assert first.startswith("correct the constraint")
    assert rest == others


async def test_a_task_that_is_not_ready_is_missed(api: Api) -> None:
    await api.create(service(replicas=1))
    await api.cluster.settle()
    (task,) = api.cluster.view().tasks()
    status = replace(task.status, is_unready=True, err="not ready: status 503")
    await api.cluster.commit(PatchTask(id=task.id, status=status))
    (problem,) = await api.get("problem_list")
    assert problem["Cause"] == "web.1 on host-n1 is not ready: status 503"
