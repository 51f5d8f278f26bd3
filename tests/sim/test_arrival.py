"""A Docker swarm arrives while its leader dies, and then meets deployments, a rollback and a death."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.client.polling import retry
from swarmd.wire.arrival import ArrivingService
from tests.sim.commands import docker
from tests.sim.commands.judge import DATA, DATABASE, Judge
from tests.unit.daemon.helpers.arrival import (
    INGRESS,
    SWARM_ID,
    make_id,
    node,
    payload,
    start_hosts,
    task,
)

NODES = (*(node(name, "manager") for name in ("h1", "h2", "h3")), node("h4"))
JOB = ArrivingService(
    id=make_id("migrate"),
    spec={
        "Name": "migrate",
        "Mode": {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}},
        "TaskTemplate": {"ContainerSpec": {"Image": "migrate:1"}},
    },
    job_iteration=3,
    tasks=(task(1, "h2", "complete"),),
)
PLACES = {"blog_db.1": "h4", "blog_web.1": "h3", "blog_web.2": "h1"}


def write_file(release):
    environment = {"RELEASE": release}
    services = {
        "db": {"image": DATABASE, "volumes": ["data:/data"], "environment": environment},
        "web": {"image": "web:1", "deploy": {"replicas": 2}},
    }
    Path("compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))


def build_services():
    db, web = docker.read_specs("blog")
    return (
        ArrivingService(id=make_id("db"), spec=db, tasks=(task(1, "h4"),), becomes_sticky=True),
        ArrivingService(id=make_id("web"), spec=web, tasks=(task(1, "h3"), task(2, "h1"))),
        JOB,
    )


def lose_leader(hosts):
    """Another manager takes the requests, and the former leader returns when that works."""
    managers = hosts.world.machines[:3]
    leader = next(machine for machine in managers if machine.manager.is_leader())
    hosts.kill(leader)
    hosts.manager = next(machine for machine in managers if machine is not leader)
    hosts.user.wait_until(lambda: any(m.manager and m.manager.is_leader() for m in managers))
    return leader


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_an_arrived_swarm_keeps_its_ids_and_rows(seed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    write_file("1")
    with start_hosts(4, seed) as hosts:
        worker = hosts.world.machines[3]
        hosts.put_rows("h4", DATA, "a row of Docker's time")
        judge = Judge(hosts.world)
        judge.required[DATA]["a row of Docker's time"] = 0
        hosts.found()
        tokens = hosts.add(nodes=NODES)
        for machine in hosts.world.machines[1:3]:
            hosts.join(machine, tokens[make_id(machine.name)])
        hosts.user.wait(10)

        # The next leader honours the founder's invitation, and the one after it a repeated request.
        founder = lose_leader(hosts)
        hosts.join(worker, tokens[make_id("h4")])
        hosts.revive(founder)
        objects = {
            "networks": (INGRESS,),
            "secrets": (payload("password", b"text"),),
            "services": build_services(),
        }
        retry(lambda: hosts.add(**objects))
        hosts.revive(lose_leader(hosts))
        retry(lambda: hosts.add(**objects))
        hosts.user.wait(20)
        assert hosts.list_running() == {}
        hosts.add(is_complete=True)
        hosts.user.wait(20)
        assert hosts.list_running() == PLACES

        write_file("2")
        hosts.connect()
        assert docker.deploy("blog").code == 0
        hosts.user.wait(30)
        assert hosts.view.spec(
            hosts.view.service(make_id("db"))
        ).task_template.container_spec.env == ("RELEASE=2",)
        hosts.kill(worker)
        hosts.user.wait(120)
        hosts.run("swarmd service rollback --detach blog_db")
        hosts.user.wait(60)
        assert "blog_db.1" not in hosts.list_running()
        hosts.revive(worker)
        hosts.user.wait(60)

        assert hosts.list_running() == PLACES
        assert hosts.view.spec(
            hosts.view.service(make_id("db"))
        ).task_template.container_spec.env == ("RELEASE=1",)
        assert judge.failures == []
        assert judge.required[DATA].keys() == hosts.list_rows("blog_db.1")
        assert len(hosts.view.tasks_of(JOB.id)) == 1
        assert hosts.view.cluster.id == SWARM_ID
        assert set(hosts.view.nodes()) == {one.id for one in NODES}
        assert "Nothing is wrong" in hosts.run("swarmd status")


def test_a_tag_that_was_built_on_a_worker_outlives_it():
    with start_hosts(3) as hosts:
        worker = hosts.world.machines[1]
        slot = replace(task(1, "h2"), image_id=worker.engine.build_image("by-hand:1"))
        spec = {
            "Name": "web",
            "Mode": {"Replicated": {"Replicas": 1}},
            "TaskTemplate": {"ContainerSpec": {"Image": "by-hand:1"}},
        }
        hosts.form(node("h1", "manager"), node("h2"), node("h3"))
        hosts.add(services=(ArrivingService(id=make_id("web"), spec=spec, tasks=(slot,)),))
        hosts.add(is_complete=True)
        hosts.user.wait(30)
        assert hosts.list_running() == {"web.1": "h2"}
        hosts.kill(worker)
        hosts.user.wait(30)
        assert hosts.list_running()["web.1"] in ("h1", "h3")
