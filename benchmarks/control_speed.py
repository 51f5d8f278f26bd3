"""What the leader's mind costs: placing 10,000 tasks on 1,000 nodes, and one change among 100,000.

    python -m benchmarks.control_speed [--nodes 1000] [--services 1000] [--tasks 100]

Prints CPU milliseconds, and the longest single round: the longest time the loop would be held.
"""

import time

from benchmarks.peers import arguments
from swarmd.daemon.main import calm_collector
from swarmd.dispatcher.control.passes import control
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, spec


def rounds(cluster: Cluster) -> list[tuple[float, float]]:
    """Rounds until nothing is due: (control, apply) in CPU milliseconds each."""
    taken = []
    while cluster.work_queue.is_due(cluster.now):
        dirty_set = cluster.work_queue.take(cluster.tables, cluster.now)
        began = time.process_time()
        plan = control(cluster.tables.view(), dirty_set, cluster.now)
        thought = time.process_time()
        if plan.changes:
            cluster.commit(*plan.changes)
        cluster.work_queue.planned(plan)
        taken.append(((thought - began) * 1e3, (time.process_time() - thought) * 1e3))
    return taken


def report(what: str, taken: list[tuple[float, float]]) -> None:
    """One row of the table."""
    think, write = (sum(column) for column in zip(*taken, strict=True))
    longest = max(max(pair) for pair in taken)
    print(f"{what:44} {think:8.1f} {write:8.1f} {longest:9.1f} {len(taken):7}")


class Unthinking(Cluster):
    """A cluster whose rounds are counted by the benchmark instead of run by every deploy."""

    def think(self) -> None:
        """Not now."""


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=1000, services=1000, tasks=100)
    nodes = options.nodes
    services = options.services
    tasks = options.tasks
    calm_collector()
    print(f"{'CPU ms':44} {'control':>8} {'apply':>8} {'longest':>9} {'rounds':>7}")
    cluster = Unthinking(nodes=nodes)
    rounds(cluster)
    cluster.deploy(spec(10 * nodes))
    report(f"{10 * nodes:,} tasks on {nodes:,} nodes, one service", rounds(cluster))

    cluster = Unthinking(nodes=nodes)
    for number in range(services):
        cluster.deploy(spec(tasks, name=f"s{number}"))
    report(f"{services:,} services of {tasks} tasks, all new", rounds(cluster))
    for task in list(cluster.tables.tasks()):
        cluster.set_status(task, TaskState.RUNNING)
    report("all of them running", rounds(cluster))
    cluster.set_status(cluster.tasks(f"s{services // 2}")[0], TaskState.FAILED)
    report(f"one task fails among {services * tasks:,}", rounds(cluster))
    cluster.deploy(spec(tasks + 1, name="s0"))
    report(f"one service scaled among {services:,}", rounds(cluster))
    cluster.work_queue.everything(cluster.tables)
    report("taking office: everything is looked at", rounds(cluster))
    cluster.down("n1")
    report("a node dies with its tasks", rounds(cluster))


if __name__ == "__main__":
    main()
