"""What a node is told, and which of its reports are news."""

import msgspec
import pytest

from swarmd.dispatcher.assignments import AssignmentFeed
from swarmd.dispatcher.statuses import MOST_TEXT_CHARS, accepted, first_images
from swarmd.errors import NotPermittedError
from swarmd.model.assignment import FoundImage, StatusUpdate
from swarmd.model.ids import NodeID, ServiceID, TaskID, Version
from swarmd.model.login import Login
from swarmd.model.spec import EndpointSpec, PortConfig
from swarmd.model.task import ContainerStatus, HostPort, TaskState, TaskStatus
from swarmd.store.entry import PatchTask, PutLogin, PutService
from tests.unit.dispatcher.cluster import Cluster, spec

HOST_PORT = EndpointSpec(ports=(PortConfig(target_port=80, publish_mode="host"),))
N1 = NodeID("n1")


def test_the_first_set_is_complete_and_carries_each_spec_once() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(3))
    feed = AssignmentFeed(N1, term=7)
    first = feed.next(cluster.tables.view())
    assert first is not None
    assert (first.is_complete, first.sequence, first.term) == (True, 1, 7)
    assert len(first.tasks) == 3
    assert len(first.specs) == 1


def test_a_node_without_tasks_gets_an_empty_set() -> None:
    first = AssignmentFeed(N1, term=1).next(Cluster(nodes=1).tables.view())
    assert first is not None
    assert first.is_complete
    assert first.tasks == ()


def test_what_an_agent_reported_is_not_echoed() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    feed = AssignmentFeed(N1, term=1)
    feed.next(cluster.tables.view())
    cluster.settle()
    assert feed.next(cluster.tables.view()) is None


def test_desired_state_changes_and_deletions_are_sent() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    cluster.settle()
    feed = AssignmentFeed(N1, term=1)
    feed.next(cluster.tables.view())
    [task] = cluster.tasks()
    cluster.remove("web")
    wish = feed.next(cluster.tables.view())
    assert wish is not None
    assert [(t.id, t.desired_state) for t in wish.tasks] == [(task.id, TaskState.REMOVE)]
    assert wish.specs == ()
    cluster.set_status(task, TaskState.SHUTDOWN)
    cluster.think()
    gone = feed.next(cluster.tables.view())
    assert gone is not None
    assert (gone.removed, gone.sequence) == ((task.id,), 3)


@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.COMPLETE])
def test_credentials_go_only_to_nodes_with_a_task_to_start(state: TaskState) -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    feed = AssignmentFeed(N1, term=1)
    [service] = cluster.tables.services().values()

    def told(auth: str) -> dict[str, str]:
        """The service has these credentials now; what its node hears of them."""
        cluster.commit(PutService(record=msgspec.structs.replace(service, registry_auth=auth)))
        message = feed.next(cluster.tables.view())
        return dict(message.registry_auth) if message else {}

    assert told("first") == {service.id: "first"}
    assert told("") == {service.id: ""}, "it needs none any more"
    assert told("first") == {service.id: "first"}
    [task] = cluster.tasks()
    cluster.set_status(task, state)
    assert told("second") == {service.id: ""}, "it forgets the first"
    assert told("third") == {}
    again = AssignmentFeed(N1, term=1).next(cluster.tables.view())
    assert again is not None
    assert (len(again.tasks), again.registry_auth) == (1, {})


def test_a_login_of_the_swarm_goes_only_where_one_of_its_images_starts() -> None:
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(1))
    [task] = cluster.tasks()

    def told() -> dict[str, list[str]]:
        feeds = {
            i: AssignmentFeed(i, 1, lambda one, _: one.scope if one else "") for i in ("n1", "n2")
        }
        sent = {i: feed.next(cluster.tables.view()).registry_auth for i, feed in feeds.items()}
        return {i: list(auth.values()) for i, auth in sent.items() if auth}

    cluster.commit(PutLogin(record=Login(id="a", scope="docker.io/acme")))
    assert told() == {}
    cluster.commit(PutLogin(record=Login(id="b", scope="docker.io")))
    assert told() == {task.node_id: ["docker.io"]}
    cluster.set_status(task, TaskState.RUNNING)
    assert told() == {}


def test_reports_of_other_nodes_tasks_are_refused() -> None:
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(2))
    other = next(task for task in cluster.tasks() if task.node_id == "n2")
    update = StatusUpdate(task_id=other.id, status=TaskStatus(state=TaskState.RUNNING))
    with pytest.raises(NotPermittedError):
        list(accepted(cluster.tables, N1, [update]))


def test_stale_duplicate_and_unknown_reports_are_ignored() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    cluster.settle()
    [task] = cluster.running()
    updates = [
        StatusUpdate(task_id=task.id, status=TaskStatus(state=TaskState.PREPARING)),
        StatusUpdate(task_id=task.id, status=task.status),
        StatusUpdate(task_id=TaskID("gone"), status=task.status),
    ]
    assert list(accepted(cluster.tables, N1, updates)) == []


@pytest.mark.parametrize("later", [TaskState.SHUTDOWN, TaskState.FAILED, TaskState.ORPHANED])
def test_a_terminal_state_is_final(later: TaskState) -> None:
    """The work of a job that completed would be done again."""
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    cluster.settle()
    [task] = cluster.running()
    cluster.set_status(task, TaskState.COMPLETE)
    update = StatusUpdate(task_id=task.id, status=TaskStatus(state=later))
    assert list(accepted(cluster.tables, N1, [update])) == []


def test_a_long_text_is_truncated_and_its_repetition_ignored() -> None:
    """Every manager keeps it, for as long as the task is in the history."""
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    cluster.settle()
    [task] = cluster.running()
    long = "x" * (MOST_TEXT_CHARS + 1)
    status = TaskStatus(state=TaskState.FAILED, err=long, message=long)
    update = StatusUpdate(task_id=task.id, status=status)
    [change] = accepted(cluster.tables, N1, [update])
    assert isinstance(change, PatchTask)
    assert change.status is not None
    assert change.status.err == change.status.message == long[:-1]
    cluster.commit(change)
    assert list(accepted(cluster.tables, N1, [update])) == []


def found(cluster: Cluster, digit: str, node: NodeID = N1) -> str:
    """A node tells what it pulled for the newest spec of "web"; what that spec says then."""
    [service] = cluster.tables.services().values()
    version = service.spec_version
    image = FoundImage(service_id=service.id, version=version, digest="sha256:" + digit * 64)
    cluster.commit(*first_images(cluster.tables.view(), node, [image]))
    stored = cluster.tables.stored_spec(service.id, version)
    assert stored is not None
    return stored.digest.removeprefix("sha256:")[:1]


def test_the_first_digest_is_pinned_and_sent_with_the_next_task() -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(spec(1))
    feed = AssignmentFeed(N1, term=1)
    feed.next(cluster.tables.view())
    assert [found(cluster, "a"), found(cluster, "b")] == ["a", "a"]
    cluster.settle()
    assert feed.next(cluster.tables.view()) is None
    [task] = cluster.tasks()
    cluster.set_status(task, TaskState.FAILED)
    cluster.pass_time(10)
    told = feed.next(cluster.tables.view())
    assert told is not None
    assert [one.digest for one in told.specs] == ["sha256:" + "a" * 64]


def test_a_service_that_is_only_scaled_keeps_its_image_and_a_forced_update_does_not() -> None:
    cluster = Cluster(nodes=1)
    cluster.ask(spec(1))
    found(cluster, "a")
    cluster.ask(spec(2))
    assert found(cluster, "b") == "a"
    wanted = spec(2)
    template = msgspec.structs.replace(wanted.task_template, force_update=1)
    cluster.ask(msgspec.structs.replace(wanted, task_template=template))
    assert found(cluster, "b") == "b"


def test_image_reports_count_only_for_tasks_of_the_node() -> None:
    cluster = Cluster(nodes=2)
    cluster.ask(spec(0))
    assert found(cluster, "a") == ""
    cluster.ask(spec(1))
    [task] = cluster.tasks()
    other = next(NodeID(n) for n in ("n1", "n2") if n != task.node_id)
    assert found(cluster, "a", other) == ""
    assert found(cluster, "!", task.node_id) == ""
    strange = FoundImage(service_id=ServiceID("gone"), version=Version(1), digest="sha256:")
    assert not list(first_images(cluster.tables.view(), N1, [strange]))


def test_a_status_holds_no_long_text_in_its_container_or_ports() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1, endpoint_spec=HOST_PORT))
    cluster.settle()
    [task] = cluster.running()
    port = HostPort(protocol="tcp", target_port=80, published_port=80)
    status = TaskStatus(
        state=TaskState.FAILED,
        container=ContainerStatus(container_id="f" * 1000),
        host_ports=(port, HostPort(protocol="x" * 1000, target_port=1, published_port=1)),
    )
    [change] = accepted(cluster.tables, N1, [StatusUpdate(task_id=task.id, status=status)])
    assert change.status.container.container_id == "f" * 64
    assert change.status.host_ports == (port,)


@pytest.mark.parametrize(("told", "stored"), [(5, 5), (-5, 0)])
def test_how_long_a_task_ran_is_stored_unless_it_is_negative(told, stored):
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1))
    cluster.settle()
    [task] = cluster.running()
    status = TaskStatus(state=TaskState.FAILED, ran_for=told)
    [change] = accepted(cluster.tables, N1, [StatusUpdate(task_id=task.id, status=status)])
    assert change.status.ran_for == stored


def test_a_status_holds_only_numbers_that_dockers_clients_decode_and_few_ports() -> None:
    cluster = Cluster(nodes=1)
    cluster.deploy(spec(1, endpoint_spec=HOST_PORT))
    cluster.settle()
    [task] = cluster.running()
    pairs = [(-1, 80), (80, 1 << 32), *((80, published) for published in range(1000, 2000))]
    ports = tuple(HostPort(protocol="tcp", target_port=a, published_port=b) for a, b in pairs)
    container = ContainerStatus(container_id="f", pid=1 << 63, exit_code=(1 << 64) - 1)
    status = TaskStatus(state=TaskState.FAILED, container=container, host_ports=ports)
    [change] = accepted(cluster.tables, N1, [StatusUpdate(task_id=task.id, status=status)])
    assert change.status.container == ContainerStatus(container_id="f")
    assert change.status.host_ports == ports[2:4]
