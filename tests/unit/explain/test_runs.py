"""The runs of a job, through the API."""

import pytest
from msgspec.structs import replace

from swarmd.api.extensions import history
from swarmd.dispatcher.control.passes import control
from swarmd.explain.event_text import shown
from swarmd.explain.history import EventQuery, Objects, rewind
from swarmd.model.task import TaskState, TaskStatus
from swarmd.store.entry import Kind, PatchTask
from tests.unit.api.fake_cluster import Api, FakeCluster, service

SECOND = 10**9


@pytest.fixture
async def api() -> Api:
    cluster = FakeCluster()
    await cluster.found()
    return Api(cluster)


async def create_job(api: Api, name: str = "dump", *, attempts: int = 0, **parts: object) -> str:
    spec = service(name, Mode={"ReplicatedJob": {}}, **parts)
    condition = "on-failure" if attempts else "none"
    policy = {"Condition": condition, "MaxAttempts": attempts, "Delay": 0}
    spec["TaskTemplate"] |= {"RestartPolicy": policy}
    return await api.create(spec)


async def report(api: Api, state: TaskState, error: str = "") -> None:
    """Let the leader place the job's next task, which then reaches this state."""
    cluster = api.cluster
    while not (live := [t for t in cluster.view().tasks() if t.node_id and not t.is_terminal]):
        plan = control(
            cluster.view(), cluster.work_queue.take(cluster.tables, cluster.now), cluster.now
        )
        cluster.work_queue.planned(plan)
        assert plan.changes
        await cluster.commit(*plan.changes)
    cluster.now += 3 * SECOND
    status = TaskStatus(state=state, timestamp=cluster.now, err=error)
    await cluster.commit(PatchTask(id=live[-1].id, status=status))


async def run(api: Api, job: str) -> None:
    assert (await api.ask("service_run", id=job, body={})).status == 200


async def states(api: Api, job: str) -> list[str]:
    return [one["State"] for one in await api.get("service_runs", job)]


async def test_runs_outlive_their_tasks_and_say_how_they_ended(api: Api) -> None:
    job = await create_job(api)
    await report(api, TaskState.FAILED, "no room")
    await api.cluster.settle()
    for _ in range(8):
        await run(api, job)
        await api.cluster.settle()
    first, *later = await api.get("service_runs", "dump")
    assert api.cluster.view().task(first["TaskID"]) is None
    assert (first["State"], first["Error"], first["Hostname"]) == ("failed", "no room", "host-n1")
    assert first["BeganAt"] != first["EndedAt"]
    assert [(one["Number"], one["State"], one["Completed"]) for one in later] == [
        (number, "complete", 1) for number in range(1, 9)
    ]


async def test_a_run_that_succeeds_at_its_second_attempt_is_complete(api: Api) -> None:
    job = await create_job(api, attempts=2)
    await report(api, TaskState.FAILED, "busy")
    await api.cluster.settle()
    (found,) = await api.get("service_runs", job)
    assert (found["State"], found["Failures"], found["Error"]) == ("complete", 1, "busy")


async def test_a_run_that_the_next_one_ends_is_stopped(api: Api) -> None:
    job = await create_job(api)
    await report(api, TaskState.RUNNING)
    (found,) = await api.get("service_runs", job)
    assert (found["State"], found["EndedAt"]) == ("running", None)
    await run(api, job)
    await api.cluster.settle()
    assert await states(api, job) == ["stopped", "complete"]


async def test_a_job_before_its_schedule_and_other_services_have_no_runs(api: Api) -> None:
    job = await create_job(api, Labels={"swarmd.schedule": "0 3 29 2 *"})
    web = await api.create(service("dump_web"))
    await api.cluster.settle()
    assert (await states(api, job), await states(api, web)) == ([], [])
    assert (await api.refused("service_runs", id="gone"))[0] == 404


async def test_a_run_whose_events_are_not_all_read_is_unknown(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    job = await create_job(api)
    for _ in range(3):
        await api.cluster.settle()
        await run(api, job)
    await api.cluster.settle()
    monkeypatch.setattr(history, "_MAX_RUN_EVENTS", 5)
    found = await states(api, job)
    assert (found[0], found[-1], set(found)) == ("unknown", "complete", {"unknown", "complete"})
    monkeypatch.setattr(history, "MAX_RUNS", 2)
    assert [one["Number"] for one in await api.get("service_runs", job)] == [2, 3]


async def test_scheduled_runs_displace_no_other_change(api: Api) -> None:
    labels = {"swarmd.schedule": "* * * * *", "com.docker.stack.namespace": "shop", "a": "b"}
    job = await create_job(api, Labels=labels)
    await api.cluster.settle()
    changes = api.cluster.view().object_history
    start = api.cluster.now
    for _ in range(7):
        api.cluster.now += 60 * SECOND
        await api.cluster.settle()
    view = api.cluster.view()
    assert view.object_history == changes
    assert await states(api, job) == ["complete"] * 7
    query = EventQuery(kinds=frozenset([Kind.SERVICE]))
    created, *begun = await history.newest(view, query, 100)
    assert [shown(view, event).text for event in begun] == [f"run {n} began" for n in range(1, 8)]
    assert (begun[0].after.spec.image, list(begun[0].after.spec.labels.values())) == ("", ["shop"])
    assert await history.newest(view, replace(query, skips_routine=True), 6) == [created]
    objects: Objects = {}
    list(rewind(view, start, objects))
    assert objects[Kind.SERVICE, job][1].spec == created.after.spec
