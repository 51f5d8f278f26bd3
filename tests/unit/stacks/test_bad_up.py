"""A bad `swarmd up` leaves the site up, and a tag means what it means in Compose."""

import re
from typing import Any

import pytest

from swarmd.errors import EngineError
from swarmd.health.deployments import of_stack
from swarmd.model.deployment.rollout import HEALTH_WAIT
from swarmd.model.task import TaskState
from tests.advice import find_commands
from tests.unit.stacks.helpers.bad_up import (
    DATA,
    PORT,
    deploy,
    list_running,
    list_tags,
    run,
    set_registry,
)
from tests.unit.stacks.helpers.deployments import images
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def test_a_failure_rolls_back_the_whole_deployment_unless_it_is_the_first(shop: Shop) -> None:
    for image in ("broken:1", "broken:2"):
        assert run(shop, web={"image": image, "restart": "no"}).code == 1
        assert shop.specs()["shop_web"].image.startswith(image)
    deploy(shop, web={}, worker={})
    ran = run(shop, web={"image": "broken:3"}, worker={"image": "app:2"}, new={})
    assert (ran.code, "Stack shop is back at revision 3" in ran.err) == (1, True), ran
    assert list_tags(shop) == ["app:1"] * 2


def test_the_leader_rolls_back_a_detached_deployment(shop: Shop) -> None:
    deploy(shop, web={})
    assert "still watches" in deploy(shop, "up -d", web={"image": "app:2"}).out
    [task] = map(shop.view.task, list_running(shop))
    [host] = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
    host.engine.missed_events = 0
    host.engine.exited(task.status.container.container_id, 1)
    shop.wait(15)
    assert list_tags(shop) == ["app:1"]


@pytest.mark.parametrize("crashes", [1, 2])
def test_an_unchanged_up_names_a_recent_crash(shop: Shop, crashes: int) -> None:
    deploy(shop, web={"restart": "always"})
    for _ in range(crashes):
        [task] = map(shop.view.task, list_running(shop))
        [host] = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
        host.engine.missed_events = 0
        host.engine.exited(task.status.container.container_id, 3)
        shop.wait(1)
        assert "s ago its task exited with 3" in deploy(shop).err
    shop.wait(60)
    assert "exited" not in deploy(shop).err


def test_the_files_own_failure_action_and_canary_are_left_alone(shop: Shop) -> None:
    deploy(shop, web={})
    canary = {"image": "app:2", "deploy": {"labels": {"swarmd.canary": "50%"}}}
    assert "waits for your decision" in deploy(shop, web=canary).out
    own = {"update_config": {"failure_action": "pause"}}
    assert "update paused" in run(shop, web={"image": "broken:2", "deploy": own}).err
    shop.wait(5)
    assert shop.specs()["shop_web"].image.startswith("broken:2")


def test_an_image_that_cannot_be_pulled_changes_no_service(shop: Shop) -> None:
    deploy(shop, db={}, web={})
    before = (shop.specs(), list_running(shop))
    set_registry(shop, "refuses")
    ran = run(shop, db={"command": "new"}, web={"image": "app:typo"})
    assert (ran.code, "web cannot get app:typo" in ran.err) == (1, True), ran
    assert (shop.specs(), list_running(shop)) == before


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        ("no matching manifest for linux/amd64/v3 in the manifest list entries", "not made for"),
        ("no match for platform in manifest: not found", "not made for"),
        ("pull access denied for app", "Correct the name, log in"),
    ],
)
def test_the_advice_fits_the_error_of_a_pull(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, error: str, advice: str
) -> None:
    async def refuse(*_args: object) -> str:
        raise EngineError(404, error)

    deploy(shop, web={})
    monkeypatch.setattr("swarmd.sim.fakes.engine.SimEngine.pull_image", refuse)
    ran = run(shop, web={"image": "app:arm"})
    assert (ran.code, advice in ran.err) == (1, True), ran


def test_the_old_image_never_runs_on_data_that_a_new_one_has_used(shop: Shop) -> None:
    deploy(shop, db=DATA)
    began = shop.view.time
    for change in ({}, {"command": "again"}, {"image": "broken:3"}):
        ran = run(shop, db={**DATA, "image": "broken:2", **change})
        assert (ran.code, "on shop_data, and may have migrated" in ran.err) == (1, True), ran
        new = (task for task in shop.view.tasks() if task.created_at > began)
        assert all(shop.view.spec_of(task).image.startswith("broken") for task in new)
    deploy(shop, db={**DATA, "image": "app:2"})
    assert (
        "may have migrated"
        in run(
            shop,
            db={**DATA, "image": "app:3"},
            web={"image": "broken", "restart": "no", "depends_on": ["db"]},
        ).err
    )
    assert list_tags(shop) == ["app:3"]


def test_other_services_roll_back_beside_one_that_may_have_migrated(shop: Shop) -> None:
    def make_services(text: str, web_image: str) -> dict[str, dict[str, Any]]:
        for name in ("db", "web"):
            (shop.folder / name).write_text(text)
        return {
            "db": {"image": f"db:{text}", "volumes": ["data:/data", "./db:/conf:ro"]},
            "web": {"image": web_image, "volumes": ["./web:/conf:ro"], "depends_on": ["db"]},
        }

    deploy(shop, **make_services("1", "app:1"))
    before = shop.specs()["shop_web"]
    for number in (1, 3):
        ran = run(shop, **make_services(f"2.{number}", "broken:2"))
        assert " db not taken back, because" in ran.err
        assert f"Taken back to revision {number}: web." in ran.err
        assert (ran.code, list_tags(shop)) == (1, ["app:1", f"db:2.{number}"])
        assert shop.specs()["shop_web"] == before
        files = [data for name, data in sorted(shop.state().items()) if "_file." in name]
        assert files == [f"2.{number}".encode(), b"1"]
    assert shop.history("Action")[-1] == "automatic rollback to 3, in part"
    [problem] = of_stack(shop.view, "shop", shop.view.time)
    assert problem.title.endswith("is taken back in part")


def test_a_deployment_ends_only_when_surplus_containers_have_stopped(shop: Shop) -> None:
    def count_after(command: str) -> int:
        shop.ok(command)
        return sum(task.is_running for task in shop.view.tasks())

    web = {"deploy": {"replicas": 6}}
    up = f"up -d -p shop -f {shop.folder}/compose.yaml"
    deploy(shop, web=web, worker=web)
    deploy(shop, web=web)
    assert count_after(f"{up} --remove-orphans") == 6
    assert [count_after(f"{up} --scale web={count}") for count in (3, 0)] == [3, 0]
    shop.ok("stack rm shop")
    shop.wait(5)
    assert [count_after(up), count_after("stack rollback shop")] == [6, 0]


def test_an_unchanged_image_or_a_reader_is_rolled_back_despite_its_data(shop: Shop) -> None:
    reader = {"volumes": ["data:/data:ro"]}
    deploy(shop, db=DATA, web=reader)
    before = shop.specs()
    ran = run(shop, db={**DATA, "command": "new"}, web={**reader, "image": "broken:2"})
    assert (ran.code, shop.specs(), list_tags(shop)) == (1, before, ["app:1"] * 2), ran


def test_a_closed_port_is_a_warning_until_a_version_has_answered(shop: Shop) -> None:
    for image in ("deaf:1", "deaf:2"):
        assert (
            "did not answer on port 8000 within 8s. Check"
            in deploy(shop, web={**PORT, "image": image}).err
        )
    assert "did not answer" not in deploy(shop, web=PORT).err
    for image in ("deaf:3", "deaf:4"):
        ran = run(shop, web={**PORT, "image": image})
        assert "within 8s, unlike the last good version" in ran.err
        assert (ran.code, list_tags(shop)) == (1, ["app:1"])


def test_a_migration_that_outlasts_the_wait_is_not_interrupted(shop: Shop) -> None:
    deploy(shop, db=DATA | PORT)
    assert "may have migrated" in run(shop, db={**DATA, **PORT, "image": "deaf:2"}).err
    [task_id] = list_running(shop)
    assert run(shop).code == 1
    shop.swarm.world.servers.deaf_images.clear()
    shop.wait(7)
    assert shop.view.task(task_id).is_ready
    deploy(shop)
    assert list_running(shop) == {task_id}


def test_the_way_back_from_an_image_that_may_have_migrated_is_named(shop: Shop) -> None:
    deploy(shop, db=DATA)
    refusal = run(shop, db={**DATA, "image": "broken:2"}).err
    (command,) = (line for line in find_commands(refusal) if "stack rollback" in line)
    shop.ok(command.removeprefix("swarmd "))
    assert list_tags(shop) == ["app:1"]


def test_a_task_waits_for_all_its_ports_but_not_again_for_an_unused_one(shop: Shop) -> None:
    def measure_start(image: str) -> float:
        times = []

        def look() -> None:
            if any(task.status.state is TaskState.STARTING for task in shop.view.tasks()):
                times.append(shop.swarm.loop.now)

        shop.meanwhile = look
        pinned = {"placement": {"constraints": ["node.hostname==h1"]}}
        deploy(shop, web={"image": image, "ports": ["22:22", "3000:3000"], "deploy": pinned})
        return times[-1] - times[0] if times else 0

    assert measure_start("app:1") < 2
    shop.swarm.world.servers.closed_ports.add(3000)
    assert 8 < measure_start("app:2") < 12
    assert measure_start("app:3") < 2
    shop.swarm.world.servers.closed_ports.clear()
    shop.wait(6)
    shop.swarm.world.servers.closed_ports.add(3000)
    assert measure_start("app:4") > 8


def test_replicas_that_share_a_volume_may_start_first(shop: Shop) -> None:
    def make_web(replicas: int, image: str) -> dict[str, Any]:
        config = {"replicas": replicas, "update_config": {"order": "start-first"}}
        return {**DATA, "image": image, "deploy": config}

    assert "would use the same data" in run(shop, web=make_web(1, "app:1")).err
    assert "damages" not in deploy(shop, web=make_web(2, "app:1")).err
    counts = []
    shop.meanwhile = lambda: counts.append(len(list_running(shop)))
    deploy(shop, web=make_web(2, "app:2"))
    assert (min(counts), list_tags(shop)) == (2, ["app:2"] * 2)
    shop.ok("service scale -d shop_web=0")


def test_the_safeguards_replace_no_task_of_an_earlier_deployment(shop: Shop) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.deploy.planner.rollout.add_safeguards", lambda specs, _: specs)
        assert deploy(shop, db=DATA, web={"ports": ["8080:8000"]}).code == 0
    before = list_running(shop)
    shop.swarm.first.engine.registry.pushes += 1
    plan = deploy(shop, "up --verbose").out
    assert all(
        text in plan
        for text in ("30m for the image", "1m for its port", "is taken back", '"missing"')
    )
    assert list_running(shop) == before
    assert "Nothing had to change" in deploy(shop).out


def test_a_tag_moves_only_when_it_is_pulled(shop: Shop) -> None:
    registry = shop.swarm.first.engine.registry

    def push() -> list[str]:
        registry.pushes += 1
        return [f"app:1@{registry.digest('app:1')}"]

    first = push()
    deploy(shop, "pull", db=DATA)
    second = push()
    assert "db runs the app:1 that h1 has" in deploy(shop).out
    assert images(shop) == first
    assert deploy(shop, "pull").out.count("Pulled app:1") == 1
    assert images(shop) == first
    assert "gets the other app:1" in deploy(shop).out
    assert images(shop) == second
    third = push()
    deploy(shop, "up --pull missing", db={**DATA, "pull_policy": "always"})
    assert images(shop) == second
    deploy(shop)
    assert images(shop) == third
    set_registry(shop, "refuses")
    assert (run(shop).code, run(shop, "pull").code, images(shop)) == (1, 1, third)
    assert "not pulled" in deploy(shop, "pull --ignore-pull-failures").err


def test_with_the_policy_never_no_node_asks_a_registry(shop: Shop) -> None:
    engines = [machine.engine for machine in shop.swarm.world.machines]
    web = {"pull_policy": "never", "restart": "no"}
    assert "the pull policy is never" in run(shop, web=web).err
    for engine in engines:
        engine.images.add("app:2")
    deploy(shop, web={**web, "image": "app:2"})
    assert "Skipping web" in deploy(shop, "pull").out
    assert [engine.digests for engine in engines] == [{}] * 3


def test_a_published_image_can_stand_in_for_a_build(shop: Shop) -> None:
    (shop.folder / "Dockerfile").write_text("FROM busybox")
    shop.missing.add("private")
    for flags, keys, is_built in (
        ("", {}, True),
        ("--no-build", {}, False),
        ("", {"pull_policy": "missing"}, False),
        ("", {"pull_policy": "missing", "image": "private"}, True),
        ("--build", {"pull_policy": "always"}, True),
    ):
        ran = run(shop, f"up --dry-run {flags}", web={"build": ".", **keys})
        assert ran.code == 2, ran
        assert bool(re.search(r"built here.*: web\n", ran.out)) == is_built, ran
        assert ("+ service web: app:1" in ran.out) != is_built, ran
    (shop.folder / "compose.yaml").write_text("services: {api: {build: .}, web: {build: .}}")
    assert re.search(r"built here.*: api, web\n", run(shop, "up --dry-run").out)
    (shop.folder / "compose.yaml").write_text("services: {web: {build: .}}")
    assert "leave --no-build out" in run(shop, "up --no-build").err


def test_an_update_that_never_gets_ready_is_rolled_back_after_a_minute(shop: Shop) -> None:
    probed = {"labels": {"swarmd.ready": "tcp://:8000"}}
    deploy(shop, web=probed)
    ran = run(shop, "up --timeout 80s", web={**probed, "image": "deaf:2"})
    assert "not healthy within 1m" in ran.err
    assert (ran.code, list_tags(shop)) == (1, ["app:1"])
    patient = {"deploy": {"labels": {"swarmd.start-deadline": "20m"}}}
    deploy(shop, web=probed | patient)
    assert HEALTH_WAIT not in shop.specs()["shop_web"].labels
