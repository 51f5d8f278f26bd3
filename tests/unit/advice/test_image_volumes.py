"""`swarmd up` keeps the volumes that images declare, and those that tasks have without a name."""

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from swarmd.api.message import Request
from swarmd.client.http import ApiError, Client
from swarmd.deploy.ship.steps import with_images
from swarmd.model.task import Task
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client as SimClient
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.daily import list_tasks, run

pytestmark = pytest.mark.slow

UP = "swarmd up -d"
#: It leaves the volumes without a name, as `up` of 0.3 did.
DEPLOY = "swarmd stack deploy --detach=false -c compose.yaml blog"
TWO = {"deploy": {"replicas": 2}}
START_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}


@pytest.fixture(autouse=True)
def _form(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    site.join(site.swarm.second, site.swarm.first, "worker")
    for machine in site.world.machines:
        machine.engine.missed_events = 0
        machine.engine.registry.volumes = {"app:1": ("/v",), "app:2": ("/w",), "broken:1": ("/v",)}
    site.user.wait(2)


def write(**services: dict[str, Any]) -> None:
    keys = {name: {"image": "app:1", **more} for name, more in services.items()}
    project = {"name": "blog", "services": keys, "volumes": {"data": {}}}
    Path("compose.yaml").write_text(json.dumps(project))


def locate(site: Site, *names: str) -> list[tuple[str, Task, Machine, str]]:
    """Each running task by its name, with its host and its last volume."""
    hosts = {machine.node_id: machine for machine in site.world.machines[:2]}
    return [
        (task.short_name(name), task, host, volume)
        for name in names
        for task in list_tasks(site, name)
        if task.is_running and (host := hosts[task.node_id])
        for volume in host.engine.volumes_of(task.status.container.container_id)[-1:]
    ]


def write_rows(site: Site, *names: str) -> dict[str, list[str]]:
    for name, _, host, volume in locate(site, *names):
        host.engine.directories[volume_path(volume)] += (f"row {name}",)
    return read_rows(site, *names)


def read_rows(site: Site, *names: str) -> dict[str, list[str]]:
    return {
        name: [line for line in host.engine.directories[volume_path(volume)] if "row" in line[:3]]
        for name, _, host, volume in locate(site, *names)
    }


def test_redis_keeps_its_directory_but_no_running_one_is_replaced_for_that(
    site: Site, monkeypatch
) -> None:
    write(old={"image": "redis:8"})
    with monkeypatch.context() as patch:  # as 0.4 did
        patch.setattr("swarmd.deploy.planner.image_volumes._has_undeclared_data", lambda _: False)
        run(site, "swarmd up")
    before = list_tasks(site, "old")
    client = {"image": "redis:8", "command": "redis-cli monitor"}
    write(old={"image": "redis:8"}, new={"image": "redis:8"}, client=client)
    plan = run(site, UP)
    site.user.wait(5)
    assert "old has no volume, so each restart empties it" in plan
    assert [task.id for task in list_tasks(site, "old")] == [task.id for task in before]
    rows = write_rows(site, "old", "new", "client")
    assert rows == {"new.1": ["row new.1"]}
    write(old={"image": "redis:9"}, new={"image": "redis:9"}, client=client)
    assert "has no volume" not in run(site, "swarmd up")
    assert read_rows(site, "old", "new", "client") == rows | {"old.1": []}
    for command in ("swarmd service rollback blog_old", "swarmd stack rollback blog"):
        assert "would start empty at /data" in site.user.refused(site.swarm.first, command)
    assert "Nothing had to change" in run(site, "swarmd up")


@pytest.mark.parametrize("edit", [{"image": "our-store:1"}, {"command": ["--save", ""]}])
def test_redis_keeps_its_volume_when_it_is_no_longer_recognised(site: Site, edit) -> None:
    write(db={"image": "redis:8"})
    run(site, "swarmd up")
    write_rows(site, "db")
    write(db={"image": "redis:8", **edit})
    run(site, "swarmd up")
    assert "Nothing had to change" in run(site, "swarmd up")
    assert read_rows(site, "db") == {"db.1": ["row db.1"]}
    run(site, "swarmd down")
    run(site, "swarmd up")
    assert read_rows(site, "db") == {"db.1": ["row db.1"]}
    write(db={"image": "redis:8", "tmpfs": ["/data"], **edit})
    assert "no service mounts volume blog_at.db.data of db" in run(site, "swarmd up")


def test_each_replica_keeps_its_own_through_updates_a_drain_and_down(site: Site) -> None:
    services = {"db": {}, "web": TWO, "pool": TWO | {"volumes": ["data:/d"]}}
    write(**services)
    assert "not pulled or built yet: db, pool, web" in run(site, "swarmd up --dry-run --verbose", 2)
    assert not site.swarm.first.engine.images
    shown = run(site, f"{UP} --verbose")
    assert "pool starts empty at /d (volume blog_data)" in shown
    assert "web starts empty at /v (volume blog_at.web.v and 1 more)" in shown
    assert len({host.name for _, _, host, _ in locate(site, "web")}) == 2
    rows = write_rows(site, *services)
    assert [len(found) for found in rows.values()] == [1] * 5
    assert "empty" not in run(site, "swarmd up --dry-run")

    write(**{name: keys | {"command": "new"} for name, keys in services.items()})
    run(site, UP)
    assert read_rows(site, *services) == rows
    run(site, f"swarmd node drain --move-data {locate(site, 'pool')[0][2].name}")
    site.user.wait(5)
    assert read_rows(site, *services) == rows
    run(site, "swarmd down")
    assert "empty at" not in run(site, UP)
    assert read_rows(site, *services) == rows
    run(site, "swarmd down --volumes")
    assert not any(machine.engine.volumes for machine in site.world.machines)


def test_scaling_a_command_and_another_image_leave_the_data_alone(site: Site) -> None:
    write(db={})
    run(site, UP)
    rows = write_rows(site, "db")
    run(site, "swarmd service scale blog_db=2")
    run(site, f"{UP} --scale db=3")
    run(site, "swarmd run -d --name once db migrate")
    assert read_rows(site, "db", "once") == rows | {"db.2": [], "db.3": [], "once.1": []}
    write(db={"image": "app:2"})
    assert "its data is in volume blog_at.db.v at /v" in run(site, UP, 1)
    assert read_rows(site, "db") == rows | {"db.2": [], "db.3": []}
    write(db={"image": "app:2", "volumes": ["/w"]})
    shown = run(site, UP)
    assert "WARNING: no service mounts volume blog_at.db.v" in shown
    assert "db starts empty at /w" in shown
    write(db={})
    run(site, UP)
    assert read_rows(site, "db") == rows


def test_the_anonymous_volumes_of_deployed_tasks_are_adopted(site: Site) -> None:
    services = {"db": {}, "web": TWO, "agent": {"deploy": {"mode": "global"}}}
    edge = {"deploy": START_FIRST["deploy"] | {"replicas": 2}}
    write(**services, edge=edge)
    run(site, DEPLOY)
    rows = write_rows(site, *services)
    write_rows(site, "edge")
    write(**services, edge=edge | {"command": "new"})
    shown = run(site, "swarmd up --dry-run", 2)
    assert shown.count("with its files") == len(rows) == 5
    assert "Each new task of edge starts empty at /v" in shown
    assert "(volume" not in shown
    run(site, UP)
    assert read_rows(site, *services) == rows
    assert any(
        "blog_at.edge.v-before-" in path and "row edge.1" in lines
        for machine in site.world.machines
        for path, lines in machine.engine.directories.items()
    )
    assert "anonymous" not in run(site, "swarmd up --dry-run")

    for command in ("swarmd stack rollback blog", "swarmd service rollback blog_db"):
        assert "blog_db would start empty at /v" in run(site, command, 1)
    assert read_rows(site, *services) == rows
    write(**services, edge=edge)
    run(site, DEPLOY)
    replicated = {task: lines for task, lines in rows.items() if "agent" not in str(task)}
    assert read_rows(site, "db", "web") == replicated
    write(**services, edge=edge | {"command": "new"})
    assert run(site, UP).count("-before-TIME") == 4
    assert read_rows(site, *services) == rows


@pytest.mark.parametrize("keeps_data", [True, False], ids=["mounted", "empty"])
def test_an_image_that_moves_its_volume_starts_only_once_a_volume_is_chosen(
    site: Site, *, keeps_data: bool
) -> None:
    write(db={})
    run(site, DEPLOY)
    rows = write_rows(site, "db")
    ((*_, volume),) = locate(site, "db")
    site.user.wait(20)
    run(site, "swarmd service update --image app:2 blog_db", 1)
    assert f"its data is in volume {volume} at /v" in run(site, "swarmd status", 1)
    assert not locate(site, "db")
    source = volume if keeps_data else "new"
    run(site, f"swarmd service update --mount-add source={source},target=/w blog_db")
    assert read_rows(site, "db") == (rows if keeps_data else {"db.1": []})
    run(site, DEPLOY)
    assert read_rows(site, "db") == rows


def declare(site: Site, volumes: dict[str, tuple[str, ...]]) -> None:
    for machine in site.world.machines:
        machine.engine.registry.volumes |= volumes


@pytest.mark.parametrize("always", [(), ("/config",)])
def test_a_rollback_may_leave_an_anonymous_volume_that_a_new_image_has_brought(site, always):
    declare(site, {"shop:1": always, "shop:2": (*always, "/v")})
    for image in ("shop:1", "shop:2"):
        write(db={"image": image})
        run(site, DEPLOY)
    write_rows(site, "db")
    site.user.wait(20)
    assert "swarmd.home.blog_db.1" in run(site, "swarmd node inspect h1 h2")
    run(site, "swarmd service rollback blog_db")


@pytest.mark.parametrize("deploy", [UP, DEPLOY])
def test_a_volume_stays_inside_the_mount_to_which_a_new_image_moves_it(site, deploy):
    declare(site, {"pg:17": ("/pg/data",), "pg:18": ("/pg",)})
    write(db={"image": "pg:17", "volumes": ["data:/pg"]})
    run(site, deploy)
    rows = write_rows(site, "db")
    site.user.wait(20)
    write(db={"image": "pg:18", "volumes": ["data:/pg"]})
    run(site, deploy)
    assert read_rows(site, "db") == rows == {"db.1": ["row db.1"]}


@pytest.mark.parametrize("first_image", ["redis:7", "redis:8"])
def test_redis_keeps_its_journal_with_an_image_that_declares_no_volume(site, first_image):
    declare(site, {"redis:7": ("/data",)})
    write(db={"image": first_image, "command": "--appendonly yes"})
    run(site, DEPLOY)
    rows = write_rows(site, "db")
    site.user.wait(20)
    run(site, "swarmd service update --force --image redis:8 blog_db")
    assert read_rows(site, "db") == rows == {"db.1": ["row db.1"]}


EDITS = {
    "a moved VOLUME": ({}, {"image": "app:2"}, "its data is in volume blog_at.db.v"),
    "an overlap": ({}, START_FIRST, "it would start without its data at /v"),
    "no overlap": (START_FIRST, {}, "would start without its anonymous volume at /v"),
}


@pytest.mark.parametrize(("before", "after", "refusal"), EDITS.values(), ids=EDITS)
def test_an_edit_after_down_starts_nothing_empty_beside_its_data(site, before, after, refusal):
    write(db=before)
    run(site, UP)
    rows = write_rows(site, "db")
    site.user.wait(20)
    run(site, "swarmd down")
    write(db=after)
    assert refusal in run(site, UP, 1)
    write(db=before)
    run(site, UP)
    assert read_rows(site, "db") == rows
    run(site, "swarmd down --volumes")
    write(db=after)
    run(site, UP)


def test_the_volume_that_a_new_image_leaves_can_be_mounted_at_its_new_path(site):
    write(db={})
    run(site, UP)
    rows = write_rows(site, "db")
    services = {"db": {"image": "app:2", "volumes": ["old:/w"]}}
    volumes = {"old": {"external": True, "name": "blog_at.db.v"}}
    project = {"name": "blog", "services": services, "volumes": volumes}
    Path("compose.yaml").write_text(json.dumps(project))
    assert "stays behind" not in run(site, UP)
    assert read_rows(site, "db") == rows


def test_down_spares_a_kept_anonymous_volume_that_the_file_has_as_external(site):
    write(db={})
    run(site, DEPLOY)
    write_rows(site, "db")
    ((_, _, host, volume),) = locate(site, "db")
    site.user.wait(20)
    run(site, "swarmd stack rm blog")
    services = {"new": {"image": "app:1", "volumes": ["old:/v"]}}
    volumes = {"old": {"external": True, "name": volume}}
    project = {"name": "blog", "services": services, "volumes": volumes}
    Path("compose.yaml").write_text(json.dumps(project))
    run(site, UP)
    run(site, "swarmd down --volumes")
    assert volume in host.engine.volumes


@pytest.mark.parametrize("first", ["swarmd up", DEPLOY])
@pytest.mark.parametrize(
    "keys", [START_FIRST, {"deploy": {"labels": {"swarmd.canary": "10%"}}}], ids=["order", "canary"]
)
def test_a_single_replica_whose_tasks_would_overlap_keeps_what_it_has_written(
    site: Site, keys: dict[str, Any], first: str
) -> None:
    write(db=keys)
    run(site, first)
    rows = write_rows(site, "db")
    site.user.wait(20)
    (task,) = list_tasks(site, "db")
    run(site, first)
    assert [other.id for other in list_tasks(site, "db")] == [task.id]
    running = []
    on_act = site.world.on_act
    site.world.on_act = lambda *_: running.append(len(locate(site, "db")))
    write(db=keys | {"command": "new"})
    shown = run(site, "swarmd up")
    site.world.on_act = on_act
    assert "empty" not in shown
    assert "add the label swarmd.two-writers=yes" in shown
    assert read_rows(site, "db") == rows
    assert max(running) == 1
    assert "Nothing had to change" in run(site, "swarmd up")
    run(site, "swarmd down")
    run(site, "swarmd up")
    assert read_rows(site, "db") == rows
    run(site, "swarmd down --volumes")
    run(site, "swarmd up")
    assert read_rows(site, "db") == {"db.1": []}
    rows = write_rows(site, "db")
    site.user.wait(20)
    write(db={})
    run(site, "swarmd up")
    assert read_rows(site, "db") == rows


def test_a_failure_action_does_not_go_back_to_an_empty_volume(site: Site) -> None:
    keys = {"deploy": {"update_config": {"failure_action": "rollback"}}}
    write(db=keys)
    run(site, DEPLOY)
    rows = write_rows(site, "db")
    write(db=keys | {"image": "broken:1"})
    run(site, "swarmd up", 1)
    assert "blog_db would start empty at /v" in run(site, "swarmd service inspect blog_db")
    write(db=keys)
    run(site, UP)
    assert read_rows(site, "db") == rows


@pytest.mark.parametrize(
    ("before", "after", "path"),
    [({}, {"volumes": ["/cache"]}, "/cache"), (START_FIRST, {"image": "app:3"}, "/v")],
)
def test_no_rollback_leaves_a_volume_that_a_later_up_has_named(
    site: Site, before: dict[str, Any], after: dict[str, Any], path: str
) -> None:
    site.swarm.first.engine.registry.volumes |= {"app:3": ("/v",)}
    for keys in (before, after):
        write(db=keys)
        run(site, "swarmd up --pull never")  # this registry has one digest for all images
    refusal = f"blog_db would start empty at {path}"
    assert refusal in run(site, "swarmd service rollback blog_db", 1)
    for command in (f"{UP} --pull never", "swarmd down"):
        run(site, command)
        assert refusal in run(site, "swarmd stack rollback blog 1", 1)


def test_a_rollback_may_leave_a_volume_that_a_new_image_has_brought(site: Site) -> None:
    for image in ("plain:1", "app:1"):
        write(db={"image": image})
        run(site, f"{UP} --pull never")
    run(site, "swarmd service rollback -d blog_db")


def test_an_exited_server_starts_on_its_anonymous_volume(site: Site) -> None:
    write(db={"ports": ["80:80"], "deploy": {"restart_policy": {"condition": "none"}}})
    run(site, DEPLOY)
    rows = write_rows(site, "db")
    ((_, task, host, volume),) = locate(site, "db")
    for old, new, words in (
        (volume, "shop_at.db.v", "begins with blog_at."),
        ("blog_data", "blog_at.db.v", "give an anonymous volume"),
        (host.engine.add_anonymous_volume("/v"), "blog_at.db.v", "no longer has"),
    ):
        with pytest.raises(ApiError, match=words):
            Client("unix:///simulated").post(
                f"/swarmd/tasks/{task.id}/volumes", {"Volume": old, "Name": new}
            )
    host.engine.exited(task.status.container.container_id, 0)
    site.user.wait(10)
    assert "external volume" not in run(site, UP)
    assert read_rows(site, "db") == rows


def test_backups_have_all_replicas_and_one_from_before_the_volume_is_restored(site: Site) -> None:
    site.swarm.loop.run_until_complete(set_up_backups(SimClient(site.world), site.swarm.first))
    keys = TWO | {"volumes": ["data:/d"]}
    write(db=keys | {"image": "plain:1"})
    run(site, UP)
    run(site, "swarmd volume backup blog_db")
    write(db=keys)
    run(site, UP)
    rows = write_rows(site, "db")
    assert "has nothing of volume blog_at.db.v" in run(site, "swarmd volume restore blog_db")
    site.user.wait(5)
    assert read_rows(site, "db") == rows
    run(site, "swarmd volume backup blog_db")
    site.user.wait(5)
    assert write_rows(site, "db") != rows
    run(site, "swarmd volume restore blog_db")
    site.user.wait(5)
    assert read_rows(site, "db") == rows


def test_a_failed_adoption_is_not_taken_back_to_an_empty_volume(site: Site) -> None:
    write(db={})
    run(site, DEPLOY)
    rows = write_rows(site, "db")
    write(db={}, web={"image": "broken:1", "restart": "no", "depends_on": ["db"]})
    assert "in a volume that it did not mount before" in run(site, "swarmd up", 1)
    assert read_rows(site, "db") == rows


def test_a_token_names_only_the_volumes_of_its_stack(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(db={})
    run(site, DEPLOY)
    rows = write_rows(site, "db")
    ((_, task, _, volume),) = locate(site, "db")

    def ask(stack: str, *grants: str) -> object:
        rights = Rights(role=UserRole.DEPLOY, stacks=(stack,), grants=grants)
        with monkeypatch.context() as patch:
            patch.setattr(
                "tests.advice.Request", partial(Request, caller=Caller(name="ci", rights=rights))
            )
            body = {"Volume": volume, "Name": "blog_at.db.v"}
            return Client("unix:///simulated").post(f"/swarmd/tasks/{task.id}/volumes", body)

    with pytest.raises(ApiError, match="not found"):
        ask("shop", "managers")
    with pytest.raises(ApiError, match="needs the grant managers"):
        ask("blog")
    assert ask("blog", "managers") == {"Name": "blog_at.db.v"}
    assert "empty" not in run(site, UP)  # as after one that was interrupted here
    assert read_rows(site, "db") == rows


@pytest.mark.parametrize("target", ["/v", "/root/.cache"])
def test_a_failed_pull_after_down_starts_nothing_without_its_volume(
    site: Site, target: str
) -> None:
    for machine in site.world.machines:
        machine.engine.registry.volumes = {"app:1": (target,)}
    write(db={})
    run(site, UP)
    rows = write_rows(site, "db")
    run(site, "swarmd down")
    for machine in site.world.machines:
        machine.engine.images.clear()
        machine.engine.pulling = "refuses"
    refusal = run(site, f"{UP} --timeout 5s", 1).splitlines()[-1]
    assert "db would start without volume blog_at.db" in refusal
    for machine in site.world.machines:
        machine.engine.pulling = "answers"
    site.user.follow(site.swarm.first, refusal)
    assert read_rows(site, "db") == rows


def test_a_volume_that_only_the_built_image_declares_is_kept(site: Site, monkeypatch) -> None:
    def build(_client, _stack, loaded, *_args, on_built, **_options):
        on_built("app:1", {"Config": {"Volumes": {"/v": {}}}})
        return with_images(loaded, {"db": "app:1"}, ())

    monkeypatch.setattr("swarmd.deploy._execution.build_and_ship", build)
    write(db={"image": "ours", "build": "."})
    said = run(site, "swarmd up --verbose")
    assert said.count("db stays on one node, with blog_at.db.v") == 1
    assert "has a volume without a name" not in said
    rows = write_rows(site, "db")
    run(site, "swarmd up --force-recreate")
    assert read_rows(site, "db") == rows == {"db.1": ["row db.1"]}
    run(site, "swarmd run --build --detach db true")
