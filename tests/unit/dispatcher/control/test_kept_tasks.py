"""An update keeps the tasks whose containers would be the same, and its settings apply to them."""

import pytest

from swarmd.dispatcher.feed.build import service_parts
from swarmd.model.settings import CANARY, ONE_SHOT
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    DNSConfig,
    EndpointSpec,
    Limits,
    Placement,
    PortConfig,
    Privileges,
    ResourceRequirements,
    RestartCondition,
    RestartPolicy,
    Seccomp,
)
from swarmd.model.task import PortState, TaskState
from tests.unit.dispatcher.cluster import no_delay, spec
from tests.unit.dispatcher.scene import Scene, migration, release

NEVER = RestartPolicy(condition=RestartCondition.NONE)


def port(published, target, protocol="tcp", mode="ingress"):
    return PortConfig(
        protocol=protocol, published_port=published, target_port=target, publish_mode=mode
    )


def publish(*ports):
    return {"endpoint_spec": EndpointSpec(mode="vip", ports=ports)}


def container(**parts):
    return {"container_spec": ContainerSpec(image="busybox", **parts)}


WEB = port(8080, 80)
SAME = {
    "the default policy": ({}, {"restart_policy": RestartPolicy(delay=5 * SECOND, max_attempts=0)}),
    "another policy": ({}, {"restart_policy": NEVER}),
    "the default grace": ({}, container(stop_grace_period=10 * SECOND)),
    "an empty resolver": ({}, container(dns_config=DNSConfig())),
    "default privileges": ({}, container(privileges=Privileges(seccomp=Seccomp(mode="default")))),
    "no limits": ({}, {"resources": ResourceRequirements(limits=Limits())}),
    "no placement": ({}, {"placement": Placement()}),
    "no ports": ({}, publish()),
    "the endpoint mode": ({}, {"endpoint_spec": EndpointSpec(mode="dnsrr")}),
    "a second port": (publish(WEB), publish(WEB, port(8443, 443))),
    "another published number": (publish(WEB), publish(port(9090, 80))),
}
OTHER = {
    "force": ({}, {"force_update": 1}),
    "the grace": ({}, container(stop_grace_period=SECOND)),
    "the first port": ({}, publish(WEB)),
    "a host port": (publish(WEB), publish(WEB, port(81, 81, mode="host"))),
    "the first UDP port": (publish(WEB), publish(WEB, port(53, 53, "udp"))),
    "another target": (publish(WEB), publish(port(8080, 81))),
    "work that ends": ({}, {"restart_policy": NEVER, "labels": {ONE_SHOT: "yes"}}),
}


@pytest.mark.parametrize("change", SAME | OTHER)
def test_tasks_are_replaced_only_for_another_container(change):
    before, after = (SAME | OTHER)[change]
    scene = Scene(spec(**before))
    for parts in (after, before):
        tasks = scene.running()
        scene.ship(spec(**parts))
        scene.pass_time(30)
        assert len(scene.running()) == 1
        assert (scene.running() == tasks) == (change in SAME)


def test_the_nodes_learn_of_a_new_port_without_a_new_task():
    scene = Scene(spec(**publish(WEB)))
    scene.ship(spec(**publish(WEB, port(8443, 443))))
    (part,) = service_parts(scene.tables, scene.service())
    assert [one.target_port for one in part.ports] == [80, 443]


def test_a_task_that_waits_for_a_wrong_port_is_replaced_for_the_right_one():
    scene = Scene(spec(**publish(port(8080, 81))))
    (task,) = scene.running()
    scene.set_status(task, TaskState.RUNNING, is_unready=True, port_state=PortState.CLOSED)
    scene.ship(spec(**publish(port(8080, 81), port(9090, 80))))
    scene.pass_time(30)
    assert [one.is_ready for one in scene.running()] == [True]


def count_restarts(scene):
    for count in range(5):
        scene.kill(scene.running()[0])
        scene.pass_time(30)
        if not scene.running():
            return count
    return None


@pytest.mark.parametrize("replicas", [1, None])
@pytest.mark.parametrize(
    ("before", "after", "restarts"),
    [
        (None, NEVER, 0),
        (NEVER, None, None),
        (None, no_delay(max_attempts=1), 1),
        (no_delay(max_attempts=1), no_delay(max_attempts=3), 3),
    ],
)
def test_a_new_policy_applies_to_the_task_that_stays(replicas, before, after, restarts):
    only = {"placement": Placement(constraints=("node.id==n1",))}
    scene = Scene(spec(replicas, restart_policy=before, **only))
    if before is not NEVER:  # this attempt was under the former policy
        scene.kill(scene.running()[0])
        scene.pass_time(30)
    scene.ship(spec(replicas, restart_policy=after, **only))
    assert count_restarts(scene) == restarts


def test_a_new_policy_revives_a_slot_that_the_former_gave_up():
    scene = Scene(spec(restart_policy=NEVER))
    assert count_restarts(scene) == 0
    scene.ship(spec())
    scene.pass_time(30)
    assert scene.running()


def test_a_job_takes_a_new_policy_without_another_run():
    scene = Scene(migration("done", "job"))
    tasks = scene.tasks("migrate")
    scene.ship(migration("done", "job", attempts=5))
    scene.pass_time(30)
    assert scene.tasks("migrate") == tasks
    template = scene.tables.spec(scene.service("migrate")).task_template
    assert template.restart_policy.max_attempts == 5


def test_canaries_outlast_a_new_port():
    parts = {"labels": {CANARY: "30%"}}
    scene = Scene(release("v1", **publish(WEB), **parts))
    scene.ship(release("v2", **publish(WEB), **parts))
    scene.pass_time(30)
    tasks = scene.running()
    scene.ship(release("v2", **publish(WEB, port(8443, 443)), **parts))
    scene.pass_time(30)
    assert (len(tasks), scene.running()) == (4, tasks)
