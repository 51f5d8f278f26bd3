"""No task starts beside a container that writes to its data, and one that comes later is a problem."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.errors import UnavailableError
from swarmd.model.node import Role
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL, SIDECAR_LABEL
from tests.advice import Terminal, find_commands, find_host_commands, terminal
from tests.unit.daemon.swarm import Swarm

FILE = """
name: blog
services:
  db: {image: busybox, volumes: ["data:/d"], deploy: {placement: {constraints: [node.hostname==h2]}}}
volumes: {data: }
"""
UP = "swarmd up --pull never"
CREATE = (
    "swarmd service create -d --no-resolve-image --constraint node.hostname==h2 "
    "--mount source=blog_data,target=/d"
)
OF_COMPOSE = {COMPOSE_PROJECT_LABEL: "blog"}


@pytest.fixture
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Terminal]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    Path("compose.yaml").write_text(FILE)
    swarm = Swarm(1)
    try:
        swarm.loop.run_until_complete(swarm.found())
        swarm.loop.run_until_complete(swarm.join(swarm.second, Role.WORKER))
        with terminal(swarm) as made:
            made.wait(3)
            yield made
    finally:
        swarm.end()


def start_foreign(user: Terminal, labels: dict[str, str]) -> str:
    return user.swarm.second.engine.add_foreign("blog-db-1", "blog_data", labels)


def follow_on_engines(user: Terminal, text: str) -> None:
    """Carry out the docker commands of a message, each on the host that its line names."""
    engines = {machine.name: machine.engine for machine in user.swarm.world.machines}
    for command, host in find_host_commands(text):
        engine = engines[host]
        _, verb, *flags, name = command.split()
        (container,) = (found for found in engine.containers.values() if found.name == name)
        if verb == "stop":
            engine.exited(container.id, 0)
        elif verb == "rm":
            assert container.status == "exited"
            engine.lose(container.id)
        else:  # no simulated container has a restart policy
            assert (verb, flags) == ("update", ["--restart=no"])


def list_running(user: Terminal) -> set[str]:
    containers = user.swarm.second.engine.containers.values()
    return {c.name.partition(".")[0] for c in containers if c.status == "running"}


def test_up_refuses_until_the_writer_is_gone_and_a_later_one_is_critical(user: Terminal) -> None:
    manager = user.swarm.first
    engine = user.swarm.second.engine
    foreign = start_foreign(user, OF_COMPOSE)
    for command in (f"{UP} --dry-run", UP):
        text = user.refused(manager, command)
        assert "container blog-db-1 of Docker Compose on h2 writes to volume blog_data" in text
        assert find_host_commands(text) == [
            (f"docker update --restart=no {foreign[:12]}", "h2"),
            (f"docker stop {foreign[:12]}", "h2"),
        ]
    assert not manager.daemon.view().services()
    engine.lose(foreign)
    user.ok(manager, UP)
    user.ok(manager, "swarmd notify add --stack blog ops json://hooks.test/ops")

    foreign = start_foreign(user, OF_COMPOSE)
    user.wait(40)
    received = user.swarm.world.notifier.received["json://hooks.test/ops"]
    assert "another container writes to the data of blog_db.1 on h2" in received[0][1].title
    ran = user.run(manager, "swarmd status")
    assert ran.code == 1
    assert f"on h2: docker kill {foreign[:12]}" in ran.out
    assert ran.out.count("docker kill") == 1
    assert "docker kill" in user.refused(manager, UP)
    engine.lose(foreign)
    user.wait(100)
    assert ["resolved" in message.title for _, message in received] == [False, True]
    user.ok(manager, "swarmd status")


def test_a_worker_that_cannot_be_asked_reports_a_later_writer(
    user: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise UnavailableError("it is behind NAT")

    manager = user.swarm.first
    user.ok(manager, UP)
    monkeypatch.setattr(manager.daemon.node.peers, "to_node", refuse)
    user.ok(manager, "swarmd notify add --stack blog ops json://hooks.test/ops")
    foreign = start_foreign(user, OF_COMPOSE)
    user.wait(58)
    received = user.swarm.world.notifier.received["json://hooks.test/ops"]
    assert "another container writes to the data of blog_db.1 on h2" in received[0][1].title
    assert "volume blog_data is also mounted by blog-db-1. Two writers" in received[0][1].body
    assert f"on h2: docker kill {foreign[:12]}" in user.run(manager, "swarmd status").out
    user.swarm.second.engine.lose(foreign)
    user.wait(110)
    assert ["resolved" in message.title for _, message in received] == [False, True]


def test_a_sticky_task_waits_without_using_up_its_restarts(user: Terminal) -> None:
    manager = user.swarm.first
    foreign = start_foreign(user, {})
    user.ok(manager, f"{CREATE} --name db --sticky --restart-condition none busybox")
    user.ok(manager, f"{CREATE},readonly --name reader --sticky busybox")
    user.ok(manager, f"{CREATE} --name plain busybox")
    user.wait(20)
    assert list_running(user) == {"blog-db-1", "reader", "plain"}
    for command in ("swarmd service ps --no-trunc db", "swarmd service explain db"):
        assert "waiting for container blog-db-1" in user.run(manager, command).out
    (problem,) = json.loads(user.run(manager, "swarmd status --json").out)
    assert (problem["Kind"], problem["Severity"]) == ("writer", "critical")
    user.swarm.second.engine.lose(foreign)
    user.wait(5)
    assert "db" in list_running(user)
    assert "waiting" not in user.ok(manager, "swarmd service ps --no-trunc db")


def test_a_task_waits_for_a_writer_that_came_first_after_a_reboot(user: Terminal) -> None:
    swarm = user.swarm
    user.ok(swarm.first, UP)
    swarm.world.kill(swarm.second, power=True)
    swarm.loop.call_soon(swarm.world.revive, swarm.second)
    user.wait(0.01)
    foreign = start_foreign(user, OF_COMPOSE)
    user.wait(40)
    assert list_running(user) == {"blog-db-1"}
    assert f"docker stop {foreign[:12]}" in user.run(swarm.first, "swarmd status").out
    swarm.second.engine.lose(foreign)
    user.wait_until(lambda: list_running(user) == {"blog_db"})


def test_a_stack_does_not_start_beside_its_own_compose_project(user: Terminal) -> None:
    foreign = start_foreign(user, OF_COMPOSE)
    deploy = "swarmd stack deploy --detach=false --resolve-image never -c compose.yaml blog"
    ran = user.run(user.swarm.first, deploy)
    assert (ran.code, list_running(user)) == (1, {"blog-db-1"})
    assert f"docker stop {foreign[:12]}" in find_commands(ran.out + ran.err)


def delay_writers(user: Terminal, monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    engine = user.swarm.second.daemon._ports.engine
    list_writers = engine.list_writers

    async def list_slowly(*args, **flags):
        await asyncio.sleep(seconds)
        return await list_writers(*args, **flags)

    monkeypatch.setattr(engine, "list_writers", list_slowly)


def test_a_node_that_lists_no_containers_is_not_reported_healthy(user, monkeypatch) -> None:
    user.ok(user.swarm.first, UP)
    with monkeypatch.context() as patch:
        delay_writers(user, patch, 60)
        assert "h2 did not list its containers" in user.ok(user.swarm.first, "swarmd status")
    user.wait(6)
    assert "Nothing is wrong" in user.ok(user.swarm.first, "swarmd status")


def test_status_waits_for_the_list_that_another_caller_has_asked_for(user, monkeypatch) -> None:
    manager = user.swarm.first
    user.ok(manager, UP)
    start_foreign(user, OF_COMPOSE)
    delay_writers(user, monkeypatch, 2)
    other = user.swarm.loop.create_task(manager.daemon.problems())
    user.wait(1)
    assert not other.done()
    assert "another container writes" in user.run(manager, "swarmd status").out


@pytest.mark.parametrize(("service", "started"), [("db", set()), ("certbot", {"new_db"})])
def test_a_stack_of_another_name_waits_for_the_same_service(
    user: Terminal, service: str, started: set[str]
) -> None:
    start_foreign(user, OF_COMPOSE | {"com.docker.compose.service": service})
    Path("compose.yaml").write_text(FILE.replace("{data: }", "{data: {name: blog_data}}"))
    user.ok(user.swarm.first, "swarmd stack deploy -d --resolve-image never -c compose.yaml new")
    user.wait(10)
    assert list_running(user) == {"blog-db-1", *started}


def test_a_labelled_sidecar_may_write(user: Terminal) -> None:
    start_foreign(user, {SIDECAR_LABEL: "yes"})
    user.ok(user.swarm.first, UP)
    assert "Nothing is wrong" in user.ok(user.swarm.first, "swarmd status")


@pytest.mark.slow
def test_a_stopped_container_is_removed_before_its_volume(user: Terminal) -> None:
    manager = user.swarm.first
    engine = user.swarm.second.engine
    Path("compose.yaml").write_text(FILE.replace("==h2", "!=h3"))
    engine.exited(start_foreign(user, OF_COMPOSE), 0)
    assert "docker rm blog-db-1" in user.refused(manager, "swarmd volume rm --force blog_data")
    user.ok(manager, UP)
    advice = user.ok(manager, "swarmd volume move blog_db h1")
    assert "old copy" in user.ok(manager, "swarmd volume ls")
    for command in ("swarmd volume rm --old-copies --dry-run", find_commands(advice)[-1]):
        assert "on h2: docker rm blog-db-1" in user.refused(manager, command)
    follow_on_engines(user, advice)
    user.ok(manager, find_commands(advice)[-1])
    assert (list(engine.volumes), list(manager.engine.volumes)) == ([], ["blog_data"])


@pytest.mark.slow
def test_down_says_how_to_delete_each_volume_that_it_leaves(user: Terminal) -> None:
    manager = user.swarm.first
    engine = user.swarm.second.engine
    user.ok(manager, UP)
    start_foreign(user, {SIDECAR_LABEL: "yes"})
    engine.volume("blog_data-before-20260101T000000Z", {})
    follow_on_engines(user, user.refused(manager, "swarmd down --volumes"))
    user.follow(manager, user.ok(manager, "swarmd down --volumes"))
    assert not engine.volumes


def test_up_starts_no_new_volume_while_a_node_is_silent(user: Terminal) -> None:
    Path("compose.yaml").write_text(FILE.replace("==h2", "!=h3"))
    user.swarm.world.kill(user.swarm.second, power=True)
    user.wait(30)
    text = user.refused(user.swarm.first, UP)
    assert "h2 may have volume blog_data" in text
    (command,) = find_commands(text)
    assert command == UP.replace("swarmd up", "swarmd up --ignore-node h2")
    user.ok(user.swarm.first, command)


def stop_slowly(user: Terminal, monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    engine = user.swarm.second.daemon._ports.engine
    user.swarm.second.engine.missed_events = 0

    async def kill_slowly(container_id, _signal):
        user.swarm.loop.call_later(seconds, user.swarm.second.engine.exited, container_id, 0)

    monkeypatch.setattr(engine, "kill_container", kill_slowly)


def watch_running(user: Terminal, seconds: int) -> list[set[str]]:
    """The services that run on the worker, with an entry for each change."""
    seen = [list_running(user)]
    for _ in range(2 * seconds):
        user.wait(0.5)
        if (running := list_running(user)) != seen[-1]:
            seen.append(running)
    return seen


def test_a_rollback_across_a_rename_waits_for_the_later_service(user, monkeypatch) -> None:
    manager = user.swarm.first
    user.ok(manager, UP)
    user.ok(manager, "swarmd down")
    Path("compose.yaml").write_text(FILE.replace("db: {", "pg: {stop_grace_period: 1m, "))
    user.ok(manager, UP)
    stop_slowly(user, monkeypatch, 20)
    user.ok(manager, "swarmd stack rollback -d --no-resolve-image blog 1")
    assert watch_running(user, 10) == [{"blog_pg"}]
    wait = "waiting for a task of blog_pg to stop, which writes to volume blog_data"
    assert wait in user.ok(manager, "swarmd service ps --no-trunc blog_db")
    seen = watch_running(user, 20)
    assert [running for running in seen if running] == [{"blog_pg"}, {"blog_db"}]


def test_a_service_does_not_wait_for_one_that_goes_on_sharing_its_volume(user, monkeypatch) -> None:
    manager = user.swarm.first
    user.ok(manager, f"{CREATE} --sticky --stop-grace-period 1m --name worker busybox")
    user.wait(10)
    stop_slowly(user, monkeypatch, 30)
    user.ok(manager, "swarmd service update -d --force worker")
    user.ok(manager, f"{CREATE} --sticky --name web busybox")
    assert watch_running(user, 10)[-1] == {"worker", "web"}


@pytest.mark.parametrize("command", ["rm old", "update -d --mount-rm /d old"])
def test_a_new_sticky_service_waits_for_one_that_gave_its_volume_up(user, monkeypatch, command):
    manager = user.swarm.first
    user.ok(manager, f"{CREATE} --sticky --stop-grace-period 1m --name old busybox")
    user.ok(manager, "swarmd node update --label-add swarmd.home.new.1=yes h2")
    user.wait(10)
    if command == "rm old":  # a slot without a home waits too
        user.ok(manager, "swarmd node update --label-rm swarmd.home.new.1 h2")
    stop_slowly(user, monkeypatch, 20)
    user.ok(manager, f"swarmd service {command}")
    user.ok(manager, f"{CREATE} --sticky --name new busybox")
    assert watch_running(user, 10) == [{"old"}]
    assert "new" in watch_running(user, 25)[-1]


def test_a_failed_deployment_with_a_rename_is_taken_back_with_one_writer(user, monkeypatch) -> None:
    deploy = "swarmd stack deploy -d --resolve-image never --prune -c compose.yaml blog"
    first = FILE.replace("name: blog", "").replace(
        "deploy: {", "stop_grace_period: 1m, deploy: {labels: {swarmd.sticky: 'yes'}, "
    )
    Path("compose.yaml").write_text(first)
    user.ok(user.swarm.first, deploy)
    user.wait(30)
    stop_slowly(user, monkeypatch, 20)
    unplaceable = "  web: {image: busybox, deploy: {placement: {constraints: [node.id==none]}}}\n"
    Path("compose.yaml").write_text(first.replace("  db:", f"{unplaceable}  pg:"))
    user.ok(user.swarm.first, f"{deploy} --atomic --timeout 60s")
    seen = watch_running(user, 120)
    assert [running for running in seen if running] == [{"blog_db"}, {"blog_pg"}, {"blog_db"}]
