"""Stops, starts, restarts and one-off services, from the request through the leader's passes."""

import pytest

from swarmd.autoscale.scaler import rescaled
from swarmd.dispatcher.control.passes import DirtySet, control
from swarmd.model.service import Scaling
from swarmd.model.spec import SECOND
from swarmd.model.task import Task, TaskState, TaskStatus
from swarmd.stacks.content import members, revisions
from swarmd.store.entry import PatchTask
from tests.unit.api.access.parts import Client, spec

NEVER = {"RestartPolicy": {"Condition": "none"}}
TWO = {"Replicated": {"Replicas": 2}}
AUTOSCALED = {"swarmd.autoscale": "cpu=50%", "swarmd.min": "2", "swarmd.max": "4"}
SPECS = {
    "replicated": spec(Mode=TWO),
    "never restarted": spec(Mode=TWO, template=NEVER),
    "sticky": spec(Mode=TWO, labels={"swarmd.sticky": "yes"}),
    "global": spec(Mode={"Global": {}}, template=NEVER),
    "autoscaled": spec(labels=AUTOSCALED, template={"Resources": {"Limits": {"NanoCPUs": 10**8}}}),
}


def list_tasks(root: Client) -> list[Task]:
    view = root.api.cluster.view()
    return list(view.tasks_of(view.service_named("shop_web").id).values())


async def settle(root: Client) -> set[str]:
    """The tasks that run afterwards."""
    await root.api.cluster.settle()
    return {task.id for task in list_tasks(root) if task.is_running}


async def order(root: Client, verb: str) -> set[str]:
    await root.of("operate").ok(f"POST /swarmd/services/shop_web/{verb}")
    return await settle(root)


async def run_round(root: Client) -> None:
    """One round of the leader, to which no node has reacted yet."""
    cluster = root.api.cluster
    dirty = DirtySet(services=tuple(cluster.view().services()), has_nodes=False)
    if changes := control(cluster.view(), dirty, cluster.now).changes:
        await cluster.commit(*changes)


@pytest.mark.parametrize("kind", SPECS)
async def test_a_stop_keeps_the_spec_and_the_history_and_is_no_problem(
    root: Client, kind: str
) -> None:
    await root.ok("POST /services/create", SPECS[kind])
    first = await settle(root)
    before = await root.ok("GET /services/shop_web")
    assert len(first) == 2
    assert await order(root, "start") == first
    assert await order(root, "stop") == set()
    assert {task.id for task in list_tasks(root)} == first
    assert (await root.ok("GET /services/shop_web"))["Spec"] == before["Spec"]
    assert "shop_web" not in (await root.ask("GET /swarmd/problems")).text
    assert "stopped it" in (await root.ok("GET /swarmd/services/shop_web/explain"))["Cause"]
    view = root.api.cluster.view()
    assert rescaled(view, view.service_named("shop_web"), Scaling(replicas=3)) == []
    assert len(await order(root, "start") - first) == 2
    await order(root, "stop")
    await root.ok("POST /services/shop_web/update", SPECS[kind], version=root.version)
    assert len(await settle(root)) == 2


@pytest.mark.parametrize("kind", SPECS)
async def test_a_restart_starts_no_task_before_the_old_one_has_ended(
    root: Client, kind: str
) -> None:
    await root.ok("POST /services/create", SPECS[kind])
    first = await settle(root)
    await root.ok("POST /swarmd/services/shop_web/restart")
    await run_round(root)
    wanted = {(task.replaces, task.desired_state) for task in list_tasks(root) if task.is_wanted}
    assert wanted == {(old, TaskState.READY) for old in first}
    ended = TaskStatus(state=TaskState.SHUTDOWN)
    await root.api.cluster.commit(*(PatchTask(id=old, status=ended) for old in first))
    assert len(await settle(root) - first) == 2


async def test_a_start_repeats_completed_work_and_an_update_does_not(root: Client) -> None:
    body = spec(template=NEVER, labels={"swarmd.one-shot": "yes"})
    await root.ok("POST /services/create", body)
    (task,) = await settle(root)
    await root.api.cluster.commit(PatchTask(id=task, status=TaskStatus(state=TaskState.COMPLETE)))
    await root.ok("POST /swarmd/services/shop_web/stop")
    await run_round(root)
    await root.ok("POST /services/shop_web/update", body, version=root.version)
    await run_round(root)
    assert len(list_tasks(root)) == 1
    assert len(await order(root, "start")) == 1


async def test_a_stopped_job_starts_no_scheduled_run(root: Client) -> None:
    body = spec(Mode={"ReplicatedJob": {}}, labels={"swarmd.schedule": "* * * * *"})
    await root.ok("POST /services/create", body)
    await order(root, "stop")
    root.api.cluster.now += 120 * SECOND
    await run_round(root)
    assert list_tasks(root) == []
    await order(root, "start")
    assert len(list_tasks(root)) == 1


async def test_a_stop_in_the_middle_of_an_update_does_not_fail_it(root: Client) -> None:
    await root.ok("POST /services/create", spec(Mode=TWO))
    await settle(root)
    parts = {"UpdateConfig": {"Order": "start-first", "Parallelism": 1, "Delay": 10 * SECOND}}
    labels = {"swarmd.progress-deadline": "1m"}
    body = spec(Mode=TWO, container={"Image": "web:2"}, labels=labels, **parts)
    await root.ok("POST /services/shop_web/update", body, version=root.version)
    await run_round(root)
    assert await order(root, "stop") == set()
    root.api.cluster.now += 3600 * SECOND
    assert len(await order(root, "start")) == 2
    status = (await root.ok("GET /services/shop_web"))["UpdateStatus"]
    assert status["State"] in ("updating", "completed")


async def test_an_order_needs_the_role_operate_and_the_stack(root: Client) -> None:
    assert "role operate" in await root.of("read").refused("POST /swarmd/services/shop_db/stop")
    assert (await root.of().ask("POST /swarmd/services/bank_db/stop")).status == 404


async def test_a_one_off_waits_for_its_client_runs_once_and_is_in_no_revision(root: Client) -> None:
    cluster = root.api.cluster
    before = revisions(cluster.view(), "shop")
    labels = {"swarmd.one-off": "yes", "swarmd.one-shot": "yes"}
    await root.of().ok("POST /services/create", spec(template=NEVER, labels=labels))
    await run_round(root)
    await run_round(root)
    assert [task.desired_state for task in list_tasks(root)] == [TaskState.READY]
    (task,) = await order(root, "start")
    power_cut = TaskStatus(state=TaskState.FAILED, is_interrupted=True)
    await cluster.commit(PatchTask(id=task, status=power_cut))
    await settle(root)
    await order(root, "restart")
    assert [other.id for other in list_tasks(root)] == [task]
    assert revisions(cluster.view(), "shop") == before
    assert ("service", "shop_web") not in members(cluster.view(), "shop")
