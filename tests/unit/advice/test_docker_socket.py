"""Tools that mount Docker's socket: what their containers get, and what `status` advises."""

import json
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.model.containers.docker_socket import HeldSocket
from swarmd.sim import world
from swarmd.sim.fakes.engine import SimEngine
from swarmd.stacks import docker_socket

pytestmark = pytest.mark.slow

DOCKER = "/var/run/docker.sock"
SWARMD = "/run/swarmd.sock"
FILE = f"""
services:
  tool:
    image: busybox
    volumes: ["{DOCKER}:{DOCKER}:ro"]
"""
DEPLOY = "swarmd stack deploy -c compose.yaml edge"
FINE = "Nothing is wrong"


@pytest.fixture
def host(site, monkeypatch):
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    Path("compose.yaml").write_text(FILE)
    return site.swarm.first


@pytest.fixture
def hostnames(monkeypatch):
    """What each container was created with, by its name."""
    found = {}
    create = SimEngine.create_container

    async def record(engine, name, body, on_warning=None):
        found[name] = json.loads(body).get("Hostname")
        return await create(engine, name, body, on_warning)

    monkeypatch.setattr(SimEngine, "create_container", record)
    return found


def find_container(site):
    site.user.wait(20)
    containers = site.swarm.first.engine.containers.values()
    (running,) = (container for container in containers if container.status == "running")
    return running


def find_source(site):
    (source,) = site.swarm.first.engine.sources[find_container(site).id]
    return source


def restart(site, host, held_socket):
    site.stop(host)
    host.held_socket = held_socket
    site.start(host)
    site.user.wait(30)


def follow_status(site, host, title):
    status = site.user.ok(host, "swarmd status").partition("Last changes")[0]
    assert title in status
    site.user.follow(host, status)
    assert find_source(site) == SWARMD
    assert FINE in site.user.ok(host, "swarmd status")


def deploy_as_before(site, host):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(docker_socket, "_choose", lambda *_: "")
        site.user.ok(host, DEPLOY)


def test_a_stack_has_the_swarm_through_restarts_deployments_and_rollbacks(site, host):
    site.user.ok(host, DEPLOY)
    first = find_container(site)
    assert find_source(site) == SWARMD
    restart(site, host, host.held_socket)
    site.user.ok(host, DEPLOY)
    assert find_container(site).id == first.id
    assert FINE in site.user.ok(host, "swarmd status")

    site.user.ok(host, "swarmd service update --docker-socket engine edge_tool")
    assert find_source(site) == DOCKER
    assert FINE in site.user.ok(host, "swarmd status")
    site.user.ok(host, "swarmd stack rollback edge")
    assert find_source(site) == SWARMD


def test_an_older_service_restarts_only_for_the_remedy_which_then_lasts(site, host):
    deploy_as_before(site, host)
    first = find_container(site)
    site.user.ok(host, DEPLOY)
    assert find_container(site).id == first.id
    assert find_source(site) == DOCKER
    follow_status(site, host, "edge_tool does not see the swarm")
    site.user.ok(host, DEPLOY)
    assert find_source(site) == SWARMD


def test_an_older_service_behind_the_front_is_fine(site, host, monkeypatch):
    deploy_as_before(site, host)
    make_facts = world.NodeFacts
    monkeypatch.setattr(world, "NodeFacts", lambda **f: replace(make_facts(**f), is_front=True))
    restart(site, host, host.held_socket)
    assert FINE in site.user.ok(host, "swarmd status")


def test_the_advice_does_not_hand_the_swarm_to_a_limited_caller(site, host):
    deploy_as_before(site, host)
    site.user.ok(host, "swarmd swarm update --api-listen :2376")
    site.user.ok(
        host, f"swarmd token create ci --role deploy --stack edge --grant bind={DOCKER}:ro"
    )
    status = site.user.ok(host, "swarmd status").partition("Last changes")[0]
    assert f"the grant bind={SWARMD}" in status
    site.user.follow(host, status)
    assert find_source(site) == DOCKER
    assert FINE in site.user.ok(host, "swarmd status")


def test_without_systemds_socket_the_task_keeps_the_engine_and_all_say_so(site, host):
    restart(site, host, None)
    reason = "systemd does not hold swarmd's socket on h1"
    ran = site.user.run(host, DEPLOY)
    assert ran.code == 0
    assert reason in ran.err
    assert find_source(site) == DOCKER
    assert reason in site.user.ok(host, "swarmd status")
    restart(site, host, HeldSocket(SWARMD, inode=1))
    follow_status(site, host, "edge_tool does not reach the swarm")


def test_a_socket_that_was_made_anew_is_noticed(site, host):
    site.user.ok(host, DEPLOY)
    find_container(site)
    restart(site, host, HeldSocket(SWARMD, inode=2))
    follow_status(site, host, "edge_tool does not reach the swarm")


def test_a_project_keeps_the_engine_which_knows_the_tools_host_name(site, host, hostnames):
    site.user.ok(host, "swarmd up -d -p edge")
    container = find_container(site)
    assert find_source(site) == DOCKER
    assert hostnames[container.name] == container.name
    assert FINE in site.user.ok(host, "swarmd status")
    assert "Nothing had to change" in site.user.ok(host, "swarmd up -d -p edge")


def test_a_name_that_is_too_long_leaves_the_host_name_to_the_engine(site, host, hostnames):
    site.user.ok(host, f"swarmd up -d -p {'e' * 40}")
    assert hostnames[find_container(site).name] is None


def test_an_older_project_keeps_its_host_name(site, host, hostnames):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(docker_socket, "_choose", lambda *_: "")
        site.user.ok(host, "swarmd up -d -p edge")
    first = find_container(site)
    Path("compose.yaml").write_text(FILE + "    environment: [A=b]\n")
    site.user.ok(host, "swarmd up -d -p edge")
    second = find_container(site)
    assert second.id != first.id
    assert hostnames[second.name] == hostnames[first.name]
    assert re.fullmatch("[0-9a-f]{12}", hostnames[first.name])
    assert FINE in site.user.ok(host, "swarmd status")


@pytest.mark.parametrize("choice", ["engine", "swarm"])
def test_a_one_off_task_gets_no_more_than_its_service(site, host, choice):
    site.user.ok(host, "swarmd -p edge up")
    site.user.ok(host, f"swarmd service update --docker-socket {choice} edge_tool")
    site.user.ok(host, "swarmd service update --container-label-rm swarmd.docker-socket edge_tool")
    site.user.ok(host, "swarmd -p edge run --detach --no-deps tool true")
    view = host.daemon.view()
    assert [view.spec(service).docker_socket for service in view.services().values()] == [
        choice
    ] * 2
