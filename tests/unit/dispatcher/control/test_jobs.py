"""Jobs: every slot's work is done once in a run, whatever happens to tasks, nodes and specs."""

from collections.abc import Callable

import msgspec
import pytest

from swarmd.api.docker.services import counted
from swarmd.api.writes import service as decide_service
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, NodeState
from swarmd.model.spec import (
    GlobalJob,
    RestartCondition,
    ServiceMode,
    ServiceSpec,
)
from swarmd.model.task import TaskState
from swarmd.store.entry import Delete, Kind
from swarmd.wire.service import ServiceCounts
from tests.unit.dispatcher.cluster import Cluster, constraints, no_delay
from tests.unit.dispatcher.control.helpers.jobs import files, finish, job, service


def everywhere(**parts: object) -> ServiceSpec:
    """The spec of a global job."""
    return job(**{"mode": ServiceMode(global_job=GlobalJob()), **parts})


def counts(cluster: Cluster) -> tuple[int, int, int]:
    """Running, desired, completed: what `service ls` shows."""
    found: ServiceCounts = counted(cluster.tables, service(cluster))
    return found.running_tasks, found.desired_tasks, found.completed_tasks


def finish_all(cluster: Cluster) -> list[int]:
    """Let the job run to its end; how many tasks ran at once, round by round."""
    rounds = []
    cluster.settle()
    while running := cluster.running():
        rounds.append(len(running))
        finish(cluster)
    return rounds


def begun(wanted: ServiceSpec, nodes: int = 3) -> Cluster:
    cluster = Cluster(nodes)
    cluster.ask(wanted)
    cluster.settle()
    return cluster


# ---- replicated jobs


@pytest.mark.parametrize(
    ("total", "at_once", "rounds"),
    [
        (5, 2, [2, 2, 1]),
        (5, 9, [5]),
        (1, 1, [1]),
        (0, 2, []),
        (3, 0, []),
    ],
)
def test_a_job_runs_at_its_concurrency_limit_until_all_slots_complete(
    total: int, at_once: int, rounds: list[int]
) -> None:
    cluster = begun(job(total, at_once))
    assert finish_all(cluster) == rounds
    assert counts(cluster) == (0, at_once, sum(rounds))
    assert sorted(task.slot for task in cluster.tasks()) == list(range(1, sum(rounds) + 1))
    cluster.pass_time(3600)
    assert len(cluster.tasks()) == sum(rounds), "what is done stays done"


def test_job_slots_are_zero_based_in_the_docker_api() -> None:
    """Its client looks for the slots 0 to 4 of five."""
    cluster = begun(job(2))
    first, second = cluster.tasks()
    assert [first.shown_slot, second.shown_slot] == [0, 1]
    assert [first.place_name, second.place_name] == [first.node_id, "1"]
    assert first.desired_state is TaskState.COMPLETE


@pytest.mark.parametrize("condition", [RestartCondition.ANY, RestartCondition.ON_FAILURE])
def test_a_failed_task_is_retried_and_a_completed_one_is_not(
    condition: RestartCondition,
) -> None:
    cluster = begun(job(restart_policy=no_delay(condition=condition)))
    first, second = cluster.running()
    finish(cluster, first, state=TaskState.FAILED)
    assert [task.slot for task in cluster.running()] == [first.slot, second.slot]
    assert counts(cluster) == (2, 2, 0)
    assert finish_all(cluster) == [2, 2, 1]
    assert counts(cluster) == (0, 2, 5)


def test_a_delayed_retry_counts_towards_the_concurrency_limit() -> None:
    cluster = begun(job(restart_policy=no_delay(delay=10 * 10**9)))
    finish(cluster, cluster.running()[0], state=TaskState.FAILED)
    assert len(cluster.running()) == 1
    assert {task.slot for task in cluster.tasks()} == {1, 2}
    cluster.pass_time(11)
    assert len(cluster.running()) == 2


@pytest.mark.parametrize(
    ("policy", "attempts"), [({"condition": RestartCondition.NONE}, 1), ({"max_attempts": 2}, 3)]
)
def test_a_slot_without_retries_left_does_not_block_the_others(
    policy: dict[str, object], attempts: int
) -> None:
    cluster = begun(job(3, 1, restart_policy=no_delay(**policy)))
    for _ in range(attempts):
        finish(cluster, state=TaskState.FAILED)
    assert [task.slot for task in cluster.running()] == [2]
    finish_all(cluster)
    cluster.pass_time(3600)
    assert counts(cluster) == (0, 1, 2)
    assert not cluster.running()


@pytest.mark.parametrize(
    "change", [{"state": NodeState.DOWN}, {"availability": Availability.DRAIN}], ids=str
)
def test_what_a_lost_node_had_completed_is_not_done_again(change: dict[str, object]) -> None:
    cluster = begun(job(4, 2))
    done, running = cluster.running()
    finish(cluster, done)
    cluster.change_node(done.node_id, **change)
    cluster.change_node(running.node_id, **change)
    cluster.pass_time(60)
    finish_all(cluster)
    assert counts(cluster) == (0, 2, 4)
    assert len([task for task in cluster.tasks() if task.slot == done.slot]) == 1


def test_a_completion_on_a_lost_node_counts_and_stops_its_replacement() -> None:
    cluster = begun(job(2, 2))
    task, other = cluster.running()
    cluster.down(task.node_id)
    cluster.settle()
    [successor] = [t for t in cluster.running() if t.slot == task.slot]
    assert successor.id != task.id
    cluster.change_node(task.node_id, state=NodeState.READY)
    cluster.set_status(task, TaskState.COMPLETE)
    cluster.settle()
    assert cluster.tables.task(successor.id).state is TaskState.SHUTDOWN
    assert counts(cluster) == (1, 2, 1)
    finish(cluster, other)
    assert counts(cluster) == (0, 2, 2)
    cluster.pass_time(3600)
    assert not cluster.running()


def test_deleting_a_node_keeps_its_completions() -> None:
    cluster = begun(job(2, 2))
    node_id = cluster.running()[0].node_id
    finish(cluster)
    cluster.commit(Delete(kind=Kind.NODE, id=NodeID(node_id)))
    cluster.pass_time(3600)
    assert counts(cluster) == (0, 2, 2)


# ---- runs


def labelled(wanted: ServiceSpec) -> ServiceSpec:
    return msgspec.structs.replace(wanted, labels={"team": "a"})


@pytest.mark.parametrize(
    ("change", "iteration"),
    [
        (labelled, 0),
        (lambda _: job(7), 0),
        (lambda _: job(at_once=3), 0),
        (lambda _: job(force_update=1), 1),
        (lambda _: job(container_spec=msgspec.structs.replace(files(), image="other")), 1),
    ],
    ids=["labels", "completions", "at once", "force", "image"],
)
def test_only_a_changed_task_template_or_force_reruns_a_job(
    change: Callable[[ServiceSpec], ServiceSpec], iteration: int
) -> None:
    cluster = begun(job())
    finish_all(cluster)
    began = service(cluster).job.started_at
    cluster.now += 10**9
    asked = cluster.ask(change(job()))
    assert asked.job.iteration == iteration
    assert (asked.job.started_at > began) == bool(iteration)
    finish_all(cluster)
    total = cluster.tables.spec(asked).slots
    assert counts(cluster)[2] == total
    assert len(cluster.tasks()) == (10 if iteration else total)


def test_a_new_run_waits_for_the_containers_of_the_previous_run() -> None:
    """Never more than two at once, those that are still stopping included."""
    cluster = begun(job())
    before = cluster.running()
    cluster.ask(job(force_update=1))
    assert [task.desired_state for task in cluster.tasks()] == [TaskState.SHUTDOWN] * 2
    cluster.set_status(before[0], TaskState.SHUTDOWN)
    cluster.think()
    assert len([task for task in cluster.tasks() if task.is_wanted]) == 1
    cluster.set_status(before[1], TaskState.COMPLETE)
    cluster.think()
    assert counts(cluster) == (0, 2, 0), "what an earlier run completes counts for nothing"
    assert finish_all(cluster) == [2, 2, 1]


def test_changing_total_completions_stops_or_adds_tasks() -> None:
    cluster = begun(job(6, 3))
    finish(cluster)
    cluster.ask(job(2, 3))
    cluster.settle()
    assert counts(cluster) == (0, 3, 2)
    assert not cluster.running()
    cluster.ask(job(5, 3))
    assert finish_all(cluster) == [2]
    assert counts(cluster) == (0, 3, 5), "the third had been done"


def test_a_task_that_completes_while_being_stopped_is_not_rerun() -> None:
    """Nor is what was cut off given up, whatever the restart policy."""
    policy = no_delay(condition=RestartCondition.NONE)
    cluster = begun(job(3, 3, restart_policy=policy))
    tasks = cluster.running()
    cluster.ask(job(1, 3, restart_policy=policy))
    cluster.set_status(tasks[1], TaskState.COMPLETE)
    cluster.settle()
    cluster.ask(job(3, 3, restart_policy=policy))
    cluster.settle()
    assert [task.slot for task in cluster.running()] == [1, 3]
    finish(cluster)
    assert counts(cluster) == (0, 3, 3)


def test_a_rollback_runs_the_previous_task_template() -> None:
    cluster = begun(job())
    finish_all(cluster)
    for iteration, wanted in ((1, job(force_update=1)), (1, labelled(job(force_update=1)))):
        cluster.ask(wanted)
        finish_all(cluster)
        assert service(cluster).job.iteration == iteration
    for iteration in (1, 1):
        decide = decide_service.roll_back(service(cluster).id, cluster.tables.index)
        cluster.commit(*decide(cluster.tables.view(), cluster.now))
        finish_all(cluster)
        assert service(cluster).job.iteration == iteration, "only the labels changed"
        assert service(cluster).update_status is None


def test_a_job_gets_new_data_with_its_next_run() -> None:
    cluster = Cluster()
    cluster.edit("one")
    cluster.ask(job(container_spec=files("one")))
    finish(cluster)
    cluster.edit("two")
    cluster.pass_time(120)

    def has() -> set[str]:
        specs = [cluster.tables.spec_of(task) for task in cluster.running()]
        return {one.task_template.container_spec.configs[0].config_id for one in specs}

    assert has() == {"one"}
    cluster.ask(labelled(job(container_spec=files("one"))))
    cluster.settle()
    assert has() == {"one"}, "one run has one state of the data"
    assert service(cluster).job.iteration == 0
    finish_all(cluster)
    cluster.ask(job(container_spec=files("one"), force_update=1))
    cluster.settle()
    assert has() == {"two"}


def test_history_keeps_the_last_tasks_of_each_slot_and_every_completion_of_this_run() -> None:
    cluster = begun(job(2, 2))
    finish_all(cluster)
    for run in range(1, 10):
        cluster.ask(job(2, 2, force_update=run))
        finish_all(cluster)
    assert len(cluster.tasks()) == 2 * 5
    assert counts(cluster) == (0, 2, 2)


# ---- global jobs


def test_a_global_job_runs_once_on_each_node_including_late_joiners() -> None:
    cluster = begun(everywhere())
    assert counts(cluster) == (3, 3, 0)
    finish(cluster, cluster.running()[0])
    assert counts(cluster) == (2, 2, 1)
    finish(cluster)
    cluster.pass_time(3600)
    assert counts(cluster) == (0, 0, 3)
    cluster.add_node("n4")
    cluster.settle()
    assert cluster.nodes_of() == ["n4"]
    finish(cluster)
    cluster.ask(everywhere(force_update=1))
    cluster.settle()
    assert cluster.nodes_of() == ["n1", "n2", "n3", "n4"]


def test_a_global_job_leaves_nodes_alone_that_do_not_fit() -> None:
    cluster = Cluster()
    cluster.add_node("n4", zone="a")
    cluster.ask(everywhere(placement=constraints("node.labels.zone==a")))
    cluster.settle()
    assert cluster.nodes_of() == ["n4"]
    cluster.change_node("n4", labels={})
    cluster.settle()
    assert cluster.nodes_of() == []
    cluster.change_node("n4", labels={"zone": "a"})
    cluster.pass_time(60)
    assert cluster.nodes_of() == ["n4"]
