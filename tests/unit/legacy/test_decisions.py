"""The leader's passes and the agent's state."""

from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import asdict

from swarmd.model.settings import TAINTS
from swarmd.model.spec import Mount
from tests.unit.agent.fake_engine import Machine
from tests.unit.agent.helpers.worker import settle, worker_with
from tests.unit.agent.scene import IMAGE, RULES, task
from tests.unit.dispatcher.scene import Scene, release
from tests.unit.legacy.paths import old


def test_a_rollback_goes_to_the_previous_spec():
    scene = Scene(release("v1"))
    rollback = old("dispatcher.control.rollback")
    assert rollback.obstacle(scene.tables, scene.service()) == "no previous spec is available"
    scene.ship(release("v2"))
    view = scene.tables
    service = scene.service()
    assert rollback.obstacle(view, service) == ""
    service = rollback.rolled_back(view, service, view.time, "why", is_manual=True)
    assert (view.spec(service).image, service.update_status.message) == ("v1", "why")


def test_passes_need_no_time():
    scene = Scene(release("v1", labels={"swarmd.sticky": "yes"}))
    view = scene.tables
    service = scene.service()
    revisions = old("dispatcher.control.revisions")
    assert list(old("dispatcher.control.homes:bind_homes")(view, service)) == []
    _, put = revisions.renewed(view, service, {"old": SimpleNamespace(id="new")})
    assert put.record.previous_spec_version == service.spec_version
    assert revisions.digest_of(view, service) == view.current(service).digest


def test_explanations_are_made_without_their_later_fields():
    explain = old("dispatcher.explain")
    assert not explain.Failure(text="exit 1", count=2, hostname="a").is_replaced
    assert explain.Autoscaled(replicas=2, why="", problem="", declared=1, min=1, max=3).bound == ""
    assert "swarmd node demote n1" in old("doctor.between:down")("a", "n1", is_manager=True).text
    assert old("model.settings:untolerated")({TAINTS: "gpu"}, {}) == ["gpu"]
    mounts = [Mount(type=kind, source="a", target="/a") for kind in ("volume", "bind")]
    assert list(map(old("dispatcher.differences:is_local_volume"), mounts)) == [True, False]


@pytest.mark.parametrize("has_survived", [False, True])
def test_a_signalled_task_is_cut_off_when_the_engine_falls_silent(has_survived):
    worker = worker_with(task(1), task(2))
    machine = Machine(IMAGE)
    settle(worker, machine)
    worker.signalled("t1")
    assert [local.is_signalled for local in worker.tasks()] == [True, False]
    if has_survived:
        settle(worker, machine)
    worker.engine_silent()
    assert [local.is_cut_off for local in worker.tasks()] == [not has_survived, False]


def test_the_state_of_a_worker_is_made_and_saved():
    worker = worker_with(task(1))
    (local,) = worker.tasks()
    assert old("agent.local:Local")(**asdict(local) | {"is_signalled": True}).is_signalled
    assert old("agent.task:stamped")(local, local.task.status, 5).timestamp == 5
    assert old("agent.task:not_behind")(None, local.task).status == local.task.status
    saved = old("agent.saving:to_save")(iter([local]), worker._assigned, worker._credentials, RULES)
    assert saved == worker.snapshot()[1]
    old("agent.outbox:Outbox").found(worker.outbox, ("web", 1), "sha256:a")
    assert worker.outbox._images["web", 1].digest == "sha256:a"


def test_the_console_derives_problems_from_its_lists():
    summary = old("console.summary")
    template = {"ContainerSpec": {"Image": "web"}}
    meta = {"Version": {"Index": 1}, "CreatedAt": "", "UpdatedAt": ""}
    spec = {"Name": "web", "TaskTemplate": template, "Mode": {"Replicated": {}}}
    service = {
        "ID": "s",
        **meta,
        "Spec": spec,
        "ServiceStatus": {"RunningTasks": 0, "DesiredTasks": 1},
    }
    lists = dict.fromkeys(("nodes", "networks", "secrets", "configs"), ()) | {"services": [service]}
    row = {
        "ID": "t",
        **meta,
        "ServiceID": "s",
        "Slot": 1,
        "Spec": template,
        "DesiredState": "running",
    }
    waiting, failed = (
        msgspec.convert(
            row | {"Status": {"State": state, "Timestamp": "", "Err": "why"}}, summary.ListedTask
        )
        for state in ("pending", "failed")
    )
    assert (waiting.is_waiting, failed.is_waiting) == (True, False)
    assert summary.unplaced([service], [waiting]) == {"s": ({"Index": 1}, "why")}
    for listed, text in ((waiting, "web.1 waits: no memory"), (failed, "web.1 failed: why")):
        problems = summary.summarize(lists, [listed], {"s": "no memory"})["problems"]
        assert problems == {"s": {"page": "services", "text": text}}
    assert "problems" not in summary.summarize(lists, [waiting])
