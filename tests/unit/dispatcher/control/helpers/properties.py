"""The helpers of `test_properties` that other tests use too."""

import contextlib

import msgspec
from hypothesis import strategies as st

from swarmd.api.docker.services import counted
from swarmd.api.writes import service as decide_service
from swarmd.dispatcher.control.slots import completed
from swarmd.errors import PreconditionError
from swarmd.model.node import Availability, NodeState
from swarmd.model.service import Service
from swarmd.model.spec import (
    ConfigReference,
    ContainerSpec,
    FailureAction,
    GlobalJob,
    ReplicatedJob,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
)
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay, spec

EVENTS = st.lists(
    st.tuples(
        st.sampled_from(
            (
                *("deploy", "fail", "finish", "down", "ready", "drain", "active", "remove"),
                *("time", "go", "edit", "back"),
            )
        ),
        st.integers(0, 5),
        st.integers(0, 3),
    ),
    max_size=25,
)
#: An update that fails goes back by itself.
BACK = UpdateConfig(parallelism=1, max_failure_ratio=0.0, failure_action=FailureAction.ROLLBACK)
#: Of the replicated job: what its specs ask for never changes.
COMPLETIONS = 4
AT_ONCE = 2
JOBS = {
    3: ServiceMode(
        replicated_job=ReplicatedJob(max_concurrent=AT_ONCE, total_completions=COMPLETIONS)
    ),
    4: ServiceMode(global_job=GlobalJob()),
}


def wanted(number: int, variant: int) -> ServiceSpec:
    if number in JOBS:
        policy = no_delay() if variant < 2 else None
        return spec(
            name=f"s{number}", mode=JOBS[number], force_update=variant // 2, restart_policy=policy
        )
    name = f"s{number % 3}"
    policy = no_delay() if variant < 2 else None
    if number % 3 == 2:  # the mode of a service never changes
        return spec(None, name=name, force_update=variant)
    placement = constraints("node.id!=n1") if variant == 3 else None
    return spec(
        number,
        name=name,
        force_update=variant // 2,
        restart_policy=policy,
        placement=placement,
        update_config=BACK if variant % 2 else None,
    )


def with_newest_config(cluster: Cluster, made: ServiceSpec) -> ServiceSpec:
    newest = cluster.tables.id_by_name("config", "site")
    if newest is None:
        return made
    configs = (ConfigReference(config_id=newest, config_name="site"),)
    container = ContainerSpec(image="busybox", configs=configs)
    template = msgspec.structs.replace(made.task_template, container_spec=container)
    return msgspec.structs.replace(made, task_template=template)


def happen(cluster: Cluster, event: tuple[str, int, int]) -> None:
    what, number, variant = event
    tasks = [t for t in cluster.tables.tasks() if t.is_running]
    match what:
        case "deploy":
            made = with_newest_config(cluster, wanted(number, variant))
            (cluster.ask if number in JOBS else cluster.deploy)(made)
        case "remove" if cluster.tables.id_by_name("service", f"s{number}"):
            cluster.remove(f"s{number}")
        case "fail" if tasks:
            cluster.set_status(tasks[number % len(tasks)], TaskState.FAILED)
        case "finish" if tasks:
            cluster.set_status(tasks[number % len(tasks)], TaskState.COMPLETE)
        case "time":
            cluster.now += (number + 1) * 1_500_000_000
        case "edit":
            cluster.edit(f"c{cluster.tables.index}")
        case "back" if cluster.tables.id_by_name("service", f"s{number}"):
            roll_back(cluster, f"s{number}")
        case "go":
            cluster.agents()
        case _:
            happen_to_node(cluster, what, f"n{number % 3 + 1}")
    cluster.think()
    slots = {task.slot for task in cluster.tasks("s3") if task.is_wanted}
    assert len(slots) <= AT_ONCE, "a job runs no more at once than it may"


def roll_back(cluster: Cluster, name: str) -> None:
    decide = decide_service.roll_back(name, cluster.tables.index)
    with contextlib.suppress(PreconditionError):  # there is nothing to go back to
        cluster.commit(*decide(cluster.tables.view(), cluster.now))


def happen_to_node(cluster: Cluster, what: str, node: str) -> None:
    match what:
        case "down":
            cluster.change_node(node, state=NodeState.DOWN, since=cluster.now)
        case "ready":
            cluster.change_node(node, state=NodeState.READY)
        case "drain":
            cluster.change_node(node, availability=Availability.DRAIN)
        case "active":
            cluster.change_node(node, availability=Availability.ACTIVE)


def check_job(cluster: Cluster, service: Service) -> None:
    """It comes to its end, and every slot's work is counted once."""
    while running := cluster.running(service.name):
        cluster.set_status(running[0], TaskState.COMPLETE)
        cluster.pass_time(60)
    slots = cluster.tables.spec(service).slots
    assert counted(cluster.tables, service).completed_tasks == (3 if slots is None else slots)
    done = completed(cluster.tables, service)
    cluster.pass_time(3600)
    assert completed(cluster.tables, service) == done
