"""What gives first in the largest cluster that anybody has reported: 30,000 nodes, 250,000 tasks.

    python -m benchmarks.largest [--nodes 30000] [--services 250] [--tasks 1000]

The leader's own code works on its own tables; nodes are records, without daemons or connections.
Prints the CPU milliseconds of each event, and the longest turn of the leader's loop during it.
"""

import resource
from collections.abc import Iterable, Iterator
from itertools import islice

from benchmarks.control_speed import Unthinking
from benchmarks.peers import arguments
from benchmarks.plane_speed import TOGETHER, Turns
from swarmd.daemon.main import calm_collector
from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.feed.plane_log import PlaneLog
from swarmd.dispatcher.feed.planes import PlaneFeed
from swarmd.model.ids import NodeID
from swarmd.model.spec import EndpointSpec, PortConfig
from swarmd.model.task import TaskState, TaskStatus
from swarmd.store.apply import restore, snapshot
from swarmd.store.entry import PatchTask
from swarmd.wire.packed import pack
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.feed.follower import Follower


def row(what: str, steps: Iterable[object]) -> None:
    """Each step is a turn of the loop; steps that are bytes are sent or stored."""
    turns = Turns()
    size = 0
    for step in steps:
        size += len(step) if isinstance(step, bytes) else 0
        turns.next()
    turns.next()
    sent = f"{size / 2**10:8.1f}" if size else ""
    print(f"{what:48} {sum(turns.taken):9.0f} {max(turns.taken):9.0f} {sent}", flush=True)


def thinking(cluster: Cluster) -> Iterator[None]:
    """Rounds until nothing is due."""
    while cluster.work_queue.is_due(cluster.now):
        dirty_set = cluster.work_queue.take(cluster.tables, cluster.now)
        plan = control(cluster.tables.view(), dirty_set, cluster.now)
        yield
        if plan.changes:
            cluster.commit(*plan.changes)
        cluster.work_queue.planned(plan)
        yield


def reporting(cluster: Cluster) -> Iterator[None]:
    """Every task reports that it runs."""
    status = TaskStatus(state=TaskState.RUNNING)
    tasks = iter(cluster.tables.view().tasks())
    while batch := list(islice(tasks, TOGETHER)):
        cluster.commit(*(PatchTask(id=task.id, status=status) for task in batch))
        yield
        yield from thinking(cluster)


def events(cluster: Cluster, tasks: int) -> None:
    """What happens to a cluster that runs."""
    cluster.set_status(cluster.tasks("s0")[0], TaskState.FAILED)
    row("a task fails", thinking(cluster))
    cluster.deploy(spec(tasks + 1, name="s1"))
    row("a service gets one more replica", thinking(cluster))
    cluster.down("n7")
    row("a node dies", thinking(cluster))
    cluster.add_node("n0")
    row("a node joins", thinking(cluster))
    cluster.work_queue.everything(cluster.tables)
    row("a new leader checks everything", thinking(cluster))
    row("a snapshot is encoded", snapshot(cluster.tables.view()))
    row("a snapshot is restored", map(restore, [list(snapshot(cluster.tables.view()))]))
    ports = EndpointSpec(ports=(PortConfig(target_port=80),))
    cluster.deploy(spec(300, name="published", endpoint_spec=ports))
    row("a service publishes a port", thinking(cluster))
    planes(cluster)


def run_published(cluster: Cluster) -> None:
    """The new tasks of the published service report that they run."""
    for task in cluster.tasks("published"):
        if task.is_wanted and task.status.state < TaskState.RUNNING:
            cluster.set_status(task, TaskState.RUNNING)


def planes(cluster: Cluster) -> None:
    """What a new leader sends a node that has nothing, all, or all but ten new tasks."""
    run_published(cluster)
    log = PlaneLog()
    view = cluster.tables.view()
    row("a new leader computes the data plane", log.learn(view))
    for number, which in enumerate(("the first", "each further"), 1):
        row(f"{which} node gets its data plane", PlaneFeed(NodeID(f"n{number}"), log).next(view))
    node = Follower(cluster, NodeID("n1"), log)
    node.next()
    row("a node says what it has", map(pack, map(node.resume, [log])))
    row("it lacks nothing", node.messages())
    for task in cluster.tasks("published")[:10]:
        cluster.set_status(task, TaskState.FAILED)
    list(thinking(cluster))
    run_published(cluster)
    list(log.learn(cluster.tables.view()))
    node.resume(log)
    list(PlaneFeed(NodeID("n2"), log).next(cluster.tables.view()))
    row("it has missed that ten tasks were replaced", node.messages())


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=30_000, services=250, tasks=1_000)
    calm_collector()
    print(f"{'CPU ms':48} {'all':>9} {'longest':>9} {'KiB':>8}")
    cluster = Unthinking(nodes=options.nodes)
    row("all nodes get their addresses", thinking(cluster))
    for number in range(options.services):
        cluster.deploy(spec(options.tasks, name=f"s{number}"))
    row("all tasks are placed", thinking(cluster))
    assert sum(bool(t.node_id) for t in cluster.tables.tasks()) == options.services * options.tasks
    row("all tasks report that they run", reporting(cluster))
    print(f"{resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024} MiB resident")
    events(cluster, options.tasks)


if __name__ == "__main__":
    main()
