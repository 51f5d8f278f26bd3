import contextlib
import os
import sys
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from swarmd.console.client import Client
from swarmd.explain.history import rewind
from swarmd.model.service import Scaling
from swarmd.model.task import TaskState, TaskStatus
from swarmd.model.user import User, UserRole
from swarmd.store.entry import PatchTask, PutService
from tests.unit.api.fake_cluster import service
from tests.unit.console.helpers.changes import WEB, upload
from tests.unit.console.parts import Daemon, Page


async def last_principal(page: Page) -> str:
    return (await page.ok("/api/history?kind=service,node"))["Events"][-1]["Principal"]


@pytest.mark.parametrize(
    ("action", "moves"),
    [
        ({"action": "scale", "id": "web", "replicas": 5}, 3),
        ({"action": "restart", "id": "web"}, 2),
        ({"action": "update", "id": "web", "spec": service(replicas=1)}, 1),
        ({"action": "availability", "id": "n1", "availability": "pause"}, 0),
    ],
)
async def test_an_action_is_planned_then_applied_once(
    daemon: Daemon, page: Page, action: dict[str, object], moves: int
) -> None:
    await daemon.api.create(service())
    await daemon.cluster.settle()
    index = daemon.cluster.view().index
    plan = await page.ok("/api/actions/plan", action)
    assert [len(one["Tasks"]) for one in plan["differences"]] == [moves]
    assert await page.status("/api/actions/apply", action) == 400
    assert daemon.cluster.view().index == index

    agreed = action | {"version": plan["version"]}
    await page.ok("/api/actions/apply", agreed)
    assert (await last_principal(page)).startswith("ada via ")
    assert await page.status("/api/actions/apply", agreed) == 409


async def test_restarting_a_job_runs_it_once_and_keeps_its_specs(
    daemon: Daemon, page: Page
) -> None:
    await daemon.api.create(service(Mode={"ReplicatedJob": {}}))
    await daemon.cluster.settle()
    action = {"action": "restart", "id": "web"}
    plan = await page.ok("/api/actions/plan", action)
    (difference,) = plan["differences"]
    assert difference["Fields"] == [{"Field": "run", "Before": "0", "After": "1"}]
    assert [task["Task"] for task in difference["Tasks"]] == ["web.0"]
    agreed = action | {"version": plan["version"]}
    await page.ok("/api/actions/apply", agreed)
    assert await page.status("/api/actions/apply", agreed) == 409
    job = daemon.cluster.view().service_named("web")
    assert (job.job.iteration, job.spec_version, job.previous_spec_version) == (1, 1, None)


@pytest.mark.parametrize(
    ("action", "words"),
    [
        ({"action": "scale", "id": "web", "replicas": 1}, "Only a replicated service"),
        ({"action": "rollback", "id": "web"}, "previous spec"),
        ({"action": "restart", "id": "../swarm"}, "not valid"),
        ({"action": "restart", "id": "gone"}, "not found"),
    ],
)
async def test_bad_actions(daemon: Daemon, page: Page, action: object, words: str) -> None:
    await daemon.api.create(service(replicas=None))
    assert words in (await page.call("/api/actions/plan", action))[1]["message"]


async def test_an_upload_sees_its_own_variables_only(
    daemon: Daemon, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WHO", "console")
    files = upload(WEB + "    hostname: ${WHO}\n", {"app/.env": "WHO=upload"})
    agreed = files | {"version": (await page.ok("/api/stacks/plan", files))["version"]}
    assert not daemon.cluster.view().services()
    await page.ok("/api/stacks/apply", agreed)
    spec = (await page.ok("/api/services/shop_web/specs"))["current"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Hostname"] == "upload"
    assert (await last_principal(page)).startswith("ada via ")
    assert await page.status("/api/stacks/apply", agreed) == 404


@pytest.mark.slow
async def test_a_mac_plans_an_upload_without_shared_memory(page: Page, monkeypatch) -> None:
    mac = SimpleNamespace(platform="darwin", path=sys.path)
    monkeypatch.setattr("swarmd.console.stacks.sys", mac)
    monkeypatch.setattr("swarmd.console.stacks._MEMORY_FOLDER", "/nonexistent")
    assert await page.status("/api/stacks/plan", upload(WEB)) == 200


@pytest.mark.slow
async def test_an_upload_finds_no_variable_of_the_console_or_its_planner(
    page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WHO", "console")
    for name in ("WHO", "PYTHONPATH"):
        files = upload(WEB + f"    hostname: ${{{name}:?unset}}\n")
        status, answer = await page.call("/api/stacks/plan", files)
        assert (status, "unset" in answer["message"]) == (400, True)


@pytest.mark.slow
async def test_an_upload_that_needs_too_much_memory_is_refused(
    page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.console.stacks._PLANNER_MEMORY_BYTES", 96 << 20)
    configs = "".join(f"  c{number}: {{file: large}}\n" for number in range(300))
    files = upload(f"{WEB}configs:\n{configs}", {"app/large": "x" * 500_000})
    status, answer = await page.call("/api/stacks/plan", files)
    assert (status, "more than 96 MiB of memory" in answer["message"]) == (400, True)


@pytest.mark.slow
async def test_an_upload_whose_file_never_answers_is_given_up(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.console.stacks.PLANNER_TIMEOUT_S", 1)
    os.mkfifo(tmp_path / "pipe")
    files = upload(WEB + f"    env_file: {tmp_path}/pipe\n")
    assert await page.status("/api/stacks/plan", files) == 504


async def test_a_plan_that_cannot_be_saved_is_refused(daemon: Daemon, page: Page) -> None:
    daemon.unknown = {"stack_plan"}
    status, answer = await page.call("/api/stacks/plan", upload(WEB))
    assert status == 409
    assert "Deploy this file with swarmd stack deploy" in answer["message"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "words"),
    [
        (upload(WEB + "    imagee: x\n"), "app/compose.yml:4"),
        (upload(WEB + "    volumes: ['./data:/data']\n"), "relative path"),
        (upload(WEB, {"app/../x": ""}), "not a path below"),
        (upload(WEB, {"app": ""}), "Cannot store app"),
    ],
)
async def test_bad_uploads(page: Page, files: object, words: str) -> None:
    status, answer = await page.call("/api/stacks/plan", files)
    assert status == 400
    assert words in answer["message"]


async def test_an_autoscaled_service_says_why_its_replicas_stay(daemon: Daemon, page: Page) -> None:
    labels = {"swarmd.autoscale": "cpu=0.5", "swarmd.max": "9"}
    web = await daemon.api.create(service(Labels=labels))
    scaled = msgspec.structs.replace(
        daemon.cluster.view().service(web), scaling=Scaling(replicas=3)
    )
    await daemon.cluster.commit(PutService(record=scaled))
    scale = {"action": "scale", "id": "web", "replicas": 5}
    assert await page.status("/api/actions/plan", scale) == 400
    update = {"action": "update", "id": "web", "spec": service(replicas=5, Labels=labels)}
    assert "replicas is ignored" in (await page.ok("/api/actions/plan", update))["notes"]


@pytest.mark.slow
async def test_a_rollback_needs_its_images(daemon: Daemon, page: Page) -> None:
    for files in (upload(WEB), upload(WEB.replace("busybox", "nginx"))):
        planned = await page.ok("/api/stacks/plan", files)
        await page.ok("/api/stacks/apply", files | {"version": planned["version"]})
    asked = {"stack": "shop", "to": 1}
    daemon.engine_paths = {"/distribution/busybox:latest/json"}
    (note,) = (await page.ok("/api/revert/plan", asked))["notes"].splitlines()
    assert note.startswith("the files of shop still name nginx")
    daemon.engine_paths = {"/images/busybox:latest/json"}
    planned = await page.ok("/api/revert/plan", asked)
    assert "Only nodes that have it" in planned["notes"]
    daemon.engine_paths = set()
    before = daemon.cluster.view().index
    for step in ("plan", "apply"):
        _, answer = await page.call(f"/api/revert/{step}", asked | {"version": planned["version"]})
        assert "busybox:latest is not available" in answer["message"]
    assert daemon.cluster.view().index == before


async def test_a_rollback_names_its_user(daemon: Daemon, page: Page) -> None:
    daemon.engine_paths = {f"/distribution/{name}:latest/json" for name in ("busybox", "nginx")}
    for path, asked, image in (
        ("stacks", upload(WEB), "busybox"),
        ("stacks", upload(WEB.replace("busybox", "nginx")), "nginx"),
        ("revert", {"stack": "shop", "to": 1}, "busybox"),
        ("actions", {"action": "rollback", "id": "shop_web"}, "nginx"),
    ):
        planned = await page.ok(f"/api/{path}/plan", asked)
        await page.ok(f"/api/{path}/apply", asked | {"version": planned["version"]})
        spec = (await page.ok("/api/services/shop_web/specs"))["current"]
        assert spec["TaskTemplate"]["ContainerSpec"]["Image"].startswith(image)
        assert (await last_principal(page)).startswith("ada via ")


async def test_a_terminal_is_recorded_and_changes_nothing(daemon: Daemon, page: Page) -> None:
    await daemon.api.create(service(replicas=1))
    await daemon.cluster.settle()
    before = daemon.cluster.view()
    (task,) = before.tasks()
    path = f"/swarmd/tasks/{task.id}/terminal"
    async with contextlib.aclosing(Client(daemon.host)) as client:
        await client.of(User(name="bob", role=UserRole.ADMINISTER, password_hash="")).post(path)
        event = (await page.ok("/api/history?kind=service&object=web"))["Events"][-1]
        assert event["Text"] == "terminal opened in web.1 on host-n1"
        assert (event["Action"], event["Principal"]) == ("terminal", "bob via uid=0@unix")
        then = {}
        rewound = {}
        list(rewind(before, before.time, then))
        list(rewind(daemon.cluster.view(), before.time, rewound))
        assert rewound == then


async def test_the_progress_of_an_update_counts_slots_whose_tasks_have_ended(
    daemon: Daemon, page: Page
) -> None:
    async def phases() -> list[str]:
        tasks = sorted(await page.ok(f"/api/services/{web}/tasks"), key=lambda task: task["slot"])
        return [task["phase"] for task in tasks if task["phase"]]

    spec = service(UpdateConfig={"Parallelism": 1, "Delay": 3600 * 10**9})
    spec["TaskTemplate"]["RestartPolicy"] = {"Condition": "none"}
    web = await daemon.api.create(spec)
    await daemon.cluster.settle()
    assert await phases() == ["new", "new"]
    tasks = sorted(daemon.cluster.view().tasks(), key=lambda task: task.slot)
    for task, state in zip(tasks, (TaskState.COMPLETE, TaskState.FAILED), strict=True):
        ended = TaskStatus(state=state, timestamp=daemon.cluster.now)
        await daemon.cluster.commit(PatchTask(id=task.id, status=ended))
    assert await phases() == ["new", "failed"]
    daemon.cluster.now += 10**9
    spec["TaskTemplate"]["ForceUpdate"] = 1
    query = {"version": daemon.cluster.view().index}
    await daemon.api.ask("service_update", id="web", body=spec, query=query)
    await daemon.cluster.settle()
    assert await phases() == ["new", "old"]
