"""A user asks why a service does not run, and is told what each node says and what would help."""

import re

import msgspec
import pytest

from swarmd.cli.commands.explain import told
from swarmd.explain.service import Explanation, explain
from swarmd.model.names import STACK_IMAGE_LABEL
from swarmd.model.node import Availability, NodeState
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    EndpointSpec,
    FailureAction,
    Healthcheck,
    Placement,
    Platform,
    PortConfig,
    UpdateConfig,
    UpdateOrder,
)
from swarmd.model.task import ContainerStatus, PortState, Task, TaskState
from tests.unit.dispatcher.cluster import GIB, Cluster, constraints, no_delay, spec
from tests.unit.dispatcher.control.helpers.jobs import finish, job
from tests.unit.dispatcher.scheduler.helpers.place import reserved


def explained(cluster: Cluster, name: str = "web") -> Explanation:
    view = cluster.tables.view()
    service = view.service(view.id_by_name("service", name) or "")
    assert service is not None
    return explain(view, service, cluster.now)


def port(number: int) -> EndpointSpec:
    published = PortConfig(
        protocol="tcp", target_port=80, published_port=number, publish_mode="host"
    )
    return EndpointSpec(ports=(published,))


def test_each_node_says_all_that_it_has_against_a_task_and_the_shortest_way_out_is_shown() -> None:
    cluster = Cluster(nodes=0)
    cluster.add_node("n1", memory=4 * GIB, zone="east")
    cluster.add_node("n2", zone="west")
    cluster.add_node("n3", zone="east")
    cluster.add_node("n4", memory=1 * GIB)
    cluster.deploy(
        spec(1, name="db", resources=reserved(memory=3 * GIB), placement=constraints("node.id==n1"))
    )
    cluster.change_node("n3", availability=Availability.DRAIN)
    cluster.deploy(
        spec(3, resources=reserved(memory=2 * GIB), placement=constraints("node.labels.zone==east"))
    )  # fmt: skip
    found = explained(cluster)
    assert (found.wanted, found.running, found.waiting) == (3, 0, 3)
    causes = {
        "host-n1": ["2GiB of memory.* 1GiB of 4GiB"],
        "host-n2": ["node.labels.zone==east.* west"],
        "host-n3": ["drained"],
        "host-n4": ["2GiB of memory.* 1GiB of 1GiB", "node.labels.zone==east.* no label zone"],
    }
    assert {node.hostname for node in found.nodes} == causes.keys()
    for node in found.nodes:
        for refusal, cause in zip(node.refusals, causes[node.hostname], strict=True):
            assert re.search(cause, refusal.text)
    assert found.remedy == "swarmd node update --label-add zone=east host-n2"
    table, changes, labels = "\n".join(list(told(msgspec.to_builtins(found)))[4:-1]).split("\n\n")
    assert table.splitlines() == [
        "                 free memory   node.labels.zone   status",
        "  a task needs   2GiB          east               ready",
        "  host-n1        1GiB          ok                 ok",
        "  host-n2        ok            west               ok",
        "  host-n3        ok            ok                 drained",
        "  host-n4        1GiB          not set            ok",
    ]
    heading, memory, constraint, availability = changes.splitlines()
    assert "cheapest first" in heading
    assert "host-n1: free 1GiB" in memory
    assert "drop the constraint node.labels.zone==east" in constraint
    assert "host-n3: activate" in availability
    assert "labels are wrong" in labels


def test_the_remedy_meets_every_constraint() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1, placement=constraints("node.labels.a==1", "node.labels.b==2")))
    assert explained(cluster).remedy == (
        "swarmd node update --label-add a=1 host-n1 && swarmd node update --label-add b=2 host-n1"
    )


def test_the_main_cause_is_a_failure_until_its_slot_runs() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(2, endpoint_spec=port(80), restart_policy=no_delay()))
    cluster.set_status(cluster.tasks()[0], TaskState.REJECTED, err="pull access denied")
    cluster.think()
    assert explained(cluster).cause.startswith("on host-n1: pull access denied. If the")
    cluster.settle()
    assert "port already in use" in explained(cluster).cause


def test_a_name_that_a_node_gave_itself_is_a_word_in_the_command_to_copy() -> None:
    cluster = Cluster(nodes=0)
    cluster.add_node("n1;reboot")
    cluster.change_node("n1;reboot", availability=Availability.DRAIN)
    cluster.deploy(spec(1))
    assert explained(cluster).remedy == (
        "swarmd node update --availability active 'host-n1;reboot'"
    )


@pytest.mark.parametrize(
    ("parts", "text"),
    [
        ({"resources": reserved(cpus=9)}, "9 CPUs.* 4 of 4"),
        ({"placement": constraints("node.role==manager")}, "does not meet node.role==manager"),
        ({"placement": Placement(platforms=(Platform(os="linux", architecture="arm64"),))}, "linux/x86_64.*image .*linux/arm64"),
        ({"placement": Placement(max_replicas=1)}, " 1 .*maximum per node"),
        ({"endpoint_spec": port(8080)}, "another task .*8080/tcp"),
    ],
)  # fmt: skip
def test_a_refusal_names_what_there_is(parts: dict[str, object], text: str) -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(2, **parts))
    (says,) = explained(cluster).nodes
    (refusal,) = says.refusals
    assert re.search(text, refusal.text)


def test_a_task_of_a_global_service_waits_for_its_own_node() -> None:
    cluster = Cluster(nodes=2)
    cluster.change_node("n2", state=NodeState.DOWN)
    cluster.deploy(spec(None, resources=reserved(memory=9 * GIB)))
    found = explained(cluster)
    assert [node.hostname for node in found.nodes] == ["host-n1"]


def test_failures_are_counted_with_the_last_place_and_running_services_have_none() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1, restart_policy=no_delay()))
    cluster.settle()
    assert explained(cluster) == Explanation(service="web", wanted=1, running=1, waiting=0)
    for _ in range(2):
        (task,) = [task for task in cluster.tasks() if task.is_wanted]
        cluster.set_status(task, TaskState.FAILED, err="task: non-zero exit (1)")
        cluster.settle()
    (failure,) = explained(cluster).failures
    assert (failure.text, failure.count, failure.hostname) == (
        "task: non-zero exit (1)",
        2,
        "host-n1",
    )


ID = "0123456789abcdefghijklmno"
OTHER = "ponmlkjihgfedcba987654321"


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        (f"container {'a' * 64} is gone", f"container {'b' * 64} is gone", True),
        (f"container {'a' * 12} is gone", f"container {'b' * 12} is gone", True),
        (f"endpoint web.1.{ID} ({'1' * 64}): port is taken", f"endpoint web.2.{OTHER} ({'2' * 64}): port is taken", True),
        (f"endpoint web.{ID}.{ID} refused", f"endpoint web.{OTHER}.{OTHER} refused", True),
        ("veth1a2b3c4: no such device", "vethf00f00f: no such device", True),
        (f"No such image: web@sha256:{'a' * 64}", f"No such image: web@sha256:{'b' * 64}", False),
        ("read udp 127.0.0.1:34589->127.0.0.1:53: refused", "read udp 127.0.0.1:53240->127.0.0.1:53: refused", True),
        ("port 8080 is taken", "port 8081 is taken", False),
    ],
)  # fmt: skip
def test_failures_that_differ_by_container_alone_are_one(
    one: str, other: str, *, is_same: bool
) -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1, restart_policy=no_delay()))
    cluster.settle()
    for err in (one, other):
        (task,) = [task for task in cluster.tasks() if task.is_wanted]
        cluster.set_status(task, TaskState.FAILED, err=err)
        cluster.settle()
    told = [(failure.text, failure.count) for failure in explained(cluster).failures]
    assert told == ([(other, 2)] if is_same else [(one, 1), (other, 1)])


def test_the_completed_tasks_of_a_job_are_counted() -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(job(total=3, at_once=2))
    cluster.settle()
    finish(cluster)
    found = explained(cluster)
    assert (found.completed, found.running) == (2, 1)


@pytest.mark.parametrize(
    ("action", "remedy"),
    [(FailureAction.PAUSE, "swarmd service rollback web"), (FailureAction.ROLLBACK, "")],
)
def test_a_failed_update_was_rolled_back_or_can_be(action: FailureAction, remedy: str) -> None:
    cluster = Cluster(nodes=1)
    config = UpdateConfig(
        parallelism=1,
        max_failure_ratio=0,
        order=UpdateOrder.STOP_FIRST,
        failure_action=action,
        monitor=5 * 10**9,
    )
    for image in ("app:1", "app:2"):
        cluster.ask(spec(1, update_config=config, container_spec=ContainerSpec(image=image)))
        cluster.settle()
    finish(cluster, state=TaskState.FAILED)
    cluster.pass_time(60)
    found = explained(cluster)
    assert (found.remedy, found.is_rolled_back) == (remedy, not remedy)


def test_a_command_that_just_exits_is_the_cause_until_its_slot_runs() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1, restart_policy=no_delay()))
    cluster.settle()
    cluster.set_status(cluster.tasks()[0], TaskState.COMPLETE)
    cluster.think()
    assert "exits with status 0" in explained(cluster).cause
    cluster.settle()
    assert explained(cluster).cause == ""


def test_a_global_task_without_room_has_not_failed() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(None, resources=reserved(memory=9 * GIB)))
    cluster.settle()
    found = explained(cluster)
    assert (found.failures, found.cause) == ((), "insufficient resources on 1 node")


NO_LOGIN = "No such image: hub.example/app:1 (not pulled: no basic auth credentials)"
IMAGE = ContainerSpec(image="hub.example/app:1")


def wanted(cluster: Cluster) -> list[Task]:
    cluster.think()
    return [task for task in cluster.tasks() if task.is_wanted]


def starts(cluster: Cluster, output: str) -> None:
    for task in wanted(cluster):
        process = ContainerStatus(container_id="c", pid=7, health_output=output)
        cluster.set_status(task, TaskState.STARTING, container=process)


def test_tasks_that_stay_in_starting_are_the_cause_and_not_an_error_that_was_mended() -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(spec(3, restart_policy=no_delay(), container_spec=IMAGE))
    for task in wanted(cluster):
        cluster.set_status(task, TaskState.REJECTED, err=NO_LOGIN)
    starts(cluster, "")
    cluster.now += 8 * SECOND
    assert explained(cluster).cause == (
        "3 tasks have been starting for 8s; the health check on host-n1 has not passed yet"
    )
    starts(cluster, "no quorum")
    cluster.now += 82 * SECOND
    assert list(told(msgspec.to_builtins(explained(cluster)), cluster.now / SECOND)) == [
        "web: 0 of 3 tasks run.",
        "Main cause: 3 tasks have been starting for 1m30s; the health check on host-n1 printed: no quorum",
        "",
        "Recent failures:",
        f"  3 times, last on host-n1 about a minute ago: {NO_LOGIN}",
        "",
        "Its output: swarmd service logs web",
    ]


@pytest.mark.parametrize(
    ("test", "why"),
    [
        ((), "host-n1 has not answered on port 80.*image's health check"),
        (("NONE",), "host-n1 has not answered on port 80(?!.*health check)"),
        (("CMD", "true"), "health check on host-n1 has not passed"),
    ],
)
def test_a_task_without_a_check_waits_for_its_port(test: tuple[str, ...], why: str) -> None:
    cluster = Cluster(nodes=1)
    labels = {"swarmd.route": "a.test:80", "swarmd.port-wait": "1m"}
    container = ContainerSpec(image="app", healthcheck=Healthcheck(test=test))
    cluster.ask(spec(1, labels=labels, container_spec=container))
    starts(cluster, "")
    cluster.now += 8 * SECOND
    assert re.search(why, explained(cluster).cause)
    err = "did not answer on port 80 within 1m0s"
    closed = {"err": err, "is_unready": True, "port_state": PortState.CLOSED}
    cluster.set_status(wanted(cluster)[0], TaskState.RUNNING, **closed)
    assert explained(cluster).cause.endswith(f"host-n1 {err}")


def test_a_crash_is_the_cause_until_the_next_task_has_lasted_longer() -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(spec(1, restart_policy=no_delay()))
    starts(cluster, "")
    assert explained(cluster).cause == "", "it has only just begun"
    cluster.now += 20 * SECOND
    ended = ContainerStatus(container_id="c", exit_code=1)
    cluster.set_status(wanted(cluster)[0], TaskState.FAILED, err="exit (1)", container=ended)
    starts(cluster, "")
    cluster.now += 15 * SECOND
    assert explained(cluster).cause == "on host-n1: exit (1)"
    cluster.now += 15 * SECOND
    assert explained(cluster).cause.startswith("1 task has been starting for 30s")


def test_failures_of_a_replaced_version_stand_apart_with_their_age() -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(spec(1, restart_policy=no_delay(), container_spec=IMAGE))
    cluster.set_status(wanted(cluster)[0], TaskState.REJECTED, err=NO_LOGIN)
    cluster.think()
    cluster.ask(spec(1, restart_policy=no_delay()))
    cluster.pass_time(720)
    assert explained(cluster).cause == ""
    cluster.set_status(wanted(cluster)[0], TaskState.FAILED, err="exit (1)")
    cluster.now += 3 * SECOND
    assert list(told(msgspec.to_builtins(explained(cluster)), cluster.now / SECOND))[1:-2] == [
        "Main cause: on host-n1: exit (1)",
        "",
        "Recent failures:",
        "  once on host-n1 3 seconds ago: exit (1)",
        "",
        "Failures of replaced versions:",
        f"  once on host-n1 12 minutes ago: {NO_LOGIN}",
    ]


def test_an_image_that_is_deployed_by_its_id_is_named_by_its_tag() -> None:
    cluster = Cluster(nodes=1)
    image_id = "sha256:" + "f" * 64
    taken_over = spec(1, container_spec=ContainerSpec(image=image_id))
    cluster.ask(msgspec.structs.replace(taken_over, labels={STACK_IMAGE_LABEL: "mariadb:11"}))
    cluster.set_status(wanted(cluster)[0], TaskState.REJECTED, err=f"No such image: {image_id}")
    assert explained(cluster).cause == "on host-n1: No such image: mariadb:11 (sha256:ffffffffffff)"


@pytest.mark.parametrize(
    ("err", "container", "is_advised"),
    [
        (NO_LOGIN, None, True),
        ("No such image: hub.example/app:1 (not pulled: manifest unknown)", None, False),
        ("mkdir /data: permission denied", None, False),
        ("401 Unauthorized", ContainerStatus(container_id="c"), False),
    ],
)
def test_the_flag_for_a_registry_s_login_is_named_where_it_would_help(
    err: str, container: ContainerStatus | None, is_advised: bool
) -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(spec(1, container_spec=IMAGE))
    cluster.set_status(wanted(cluster)[0], TaskState.REJECTED, err=err, container=container)
    advice = "run `docker login hub.example`, then deploy or update with --with-registry-auth."
    assert explained(cluster).cause.endswith(advice) == is_advised
