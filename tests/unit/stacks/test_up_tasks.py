"""What `swarmd up` makes of a project's tasks, in a simulated swarm."""

import pytest

from swarmd.model.deployment.project import COMPOSE, START_DEADLINE
from swarmd.model.task import Task
from tests.unit.stacks.helpers.up_tasks import up
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def running(shop: Shop, name: str = "") -> list[Task]:
    view = shop.swarm.first.daemon.view()
    tasks = (task for task in view.tasks() if task.is_wanted and task.is_running)
    return [task for task in tasks if view.spec_of(task).name.startswith(f"shop_{name}")]


def finish(shop: Shop, name: str) -> None:
    task = running(shop, name)[0]
    (host,) = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
    host.engine.exited(task.status.container.container_id, 0)
    shop.wait(2)


def test_the_new_defaults_replace_no_task_and_only_a_server_is_started_again(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    services = {"db": {}, "seed": {"command": "seed"}, "web": {"depends_on": ["db"]}}
    with monkeypatch.context() as patch:  # a deployment of 0.3.0
        patch.setattr("swarmd.compose.project.tasks.add_compose_labels", lambda loaded: loaded)
        assert up(shop, **services).code == 0
    assert COMPOSE not in shop("service inspect shop_web").out
    finish(shop, "seed")
    before = {task.id for task in running(shop)}
    services["db"] = {"networks": {"default": {"ipv4_address": "10.0.1.9"}}}
    ran = up(shop, "--verbose", **services)
    assert (ran.code, {task.id for task in running(shop)}) == (0, before)
    assert all(f"({label}); this replaces none" in ran.out for label in (COMPOSE, START_DEADLINE))

    finish(shop, "db")
    assert "shop_db has 0 of 1 replicas" in shop("status").out
    assert up(shop, "--dry-run", **services).code == 2
    ran = up(shop, **services)
    assert "started again: db\n" in ran.out
    assert "run again only if changed: seed." in ran.out
    assert (ran.code, len(running(shop, "db")), running(shop, "seed")) == (0, 1, [])
    assert running(shop, "web")[0].id in before
    assert "Nothing had to change" in up(shop, **services).out


def test_a_stopped_replica_is_started_and_the_running_one_is_kept(shop: Shop) -> None:
    assert up(shop, "--scale web=2", web={"ports": ["80"]}).code == 0
    finish(shop, "web")
    before = running(shop)
    assert "started again: web" in up(shop, "--scale web=2", web={"ports": ["80"]}).out
    assert (len(running(shop)), before[0].id in {task.id for task in running(shop)}) == (2, True)


def test_a_service_may_crash_until_the_timeout_while_its_dependency_starts(shop: Shop) -> None:
    ran = up(shop, "--timeout 90s", db={}, app={"image": "broken:1", "depends_on": ["db"]})
    assert "--timeout 1m30s has passed" in ran.err
    assert "again and again" not in ran.err


def test_a_crash_at_the_start_fails_up_although_the_engine_drops_its_event(shop: Shop) -> None:
    for machine in shop.swarm.world.machines:
        machine.engine.missed_events = 1.0
    assert up(shop, "--timeout 60s", app={"image": "broken:1"}).code == 1


def test_a_proxy_that_reads_the_socket_stays_with_what_it_serves(shop: Shop) -> None:
    services = {
        "proxy": {"volumes": ["/var/run/docker.sock:/docker.sock"]},
        "web": {"labels": {"traefik.enable": "true"}, "deploy": {"replicas": 3}},
    }
    assert "the project runs on" not in up(shop, "--dry-run --node=", **services).out
    ran = up(shop, **services)
    assert (ran.code, "the project runs on h1" in ran.out, "add --node" in ran.err) == (
        0,
        True,
        False,
    )
    assert up(shop, **services | {"web": services["web"] | {"image": "busybox:2"}}).code == 0
    assert [task.node_id for task in running(shop)] == [shop.swarm.first.node_id] * 4
    assert up(shop, "--node=", **services).code == 0
    assert "the project runs on" not in up(shop, **services).out


def test_volumes_share_a_node_and_the_project_stays_on_a_named_one(shop: Shop) -> None:
    services = {
        "app": {"volumes": ["files:/data"]},
        "db": {"volumes": ["rows:/data"]},
        "web": {"volumes": ["/var/run/docker.sock:/docker.sock"]},
    }
    assert "add --node NAME" in up(shop, **services).err
    (app,) = running(shop, "app")
    (db,) = running(shop, "db")
    assert app.node_id == db.node_id
    hostnames = {node.id: node.hostname for node in shop.swarm.first.daemon.view().nodes().values()}
    home = hostnames.pop(db.node_id)
    other = min(hostnames.values())
    assert (
        f"its data is on {home}: give --node {home}" in up(shop, f"--node {other}", **services).err
    )

    assert up(shop, f"--node {home} --scale web=3", **services).code == 0
    assert [task.node_id for task in running(shop)] == [db.node_id] * 5
    ran = up(shop, **services, media={"volumes": ["/srv/media:/media"]})
    assert (ran.code, f"the project runs on {home}" in ran.out) == (0, True)
    assert [task.node_id for task in running(shop)] == [db.node_id] * 4
    assert up(shop, "--node=", **services).code == 0
    view = shop.swarm.first.daemon.view()
    assert not view.spec(view.service_named("shop_db")).constraints
    assert running(shop, "db")[0].id == db.id


def test_an_invalid_request_is_refused_before_anything_changes(shop: Shop) -> None:
    node = next(iter(shop.swarm.first.daemon.view().nodes()))
    for flags, web, words in (
        ("--scale web", {}, "write SERVICE=NUM"),
        ("--scale web=-1", {}, "write SERVICE=NUM"),
        ("--scale wbe=2", {}, "no such service: wbe"),
        ("--scale web=2", {"deploy": {"mode": "global"}}, "once on each node"),
        ("--node nowhere", {}, "no nodes have that name"),
        (f"--node {node}", {"deploy": {"placement": {"constraints": ["node.id==x"]}}}, "excludes"),
        ("", {"networks": {"default": {"ipv4_address": "10.0.1.9"}}}, "a fixed address"),
        ("", {"networks": {"default": {"ipv6_address": "fd00::9"}}}, "wherever fd00::9 is used"),
    ):
        ran = up(shop, flags, web=web)
        assert (ran.code, words in ran.err) == (1, True), ran
    assert not shop.swarm.first.daemon.view().services()


def test_a_route_beside_port_80_is_refused_or_reported(shop: Shop) -> None:
    port = {"ports": ["80:80"]}
    route = {"deploy": {"labels": {"swarmd.route": "blog.test:80"}}}
    assert up(shop, web=port).code == 0
    ran = up(shop, web=port | route)
    assert (ran.code, "shop_web: a route needs port 80/tcp" in ran.err) == (1, True), ran
    assert "`ports: !reset []`" in ran.err
    assert "not answered on port 80" in up(shop, web=port, blog=route).err
    assert "shop_web publishes it" in shop("status").out
    ran = up(shop, "--remove-orphans", web=route)
    assert (ran.code, ran.err) == (0, "")
    assert "Nothing is wrong" in shop("status").out


def test_scaling_says_that_replicas_with_data_share_a_node(shop: Shop) -> None:
    assert up(shop, web={"volumes": ["files:/data"]}).code == 0
    assert "all 3 replicas of shop_web run on the node" in shop("service scale -d shop_web=3").err
    assert shop("service scale -d shop_web=2").err == ""
