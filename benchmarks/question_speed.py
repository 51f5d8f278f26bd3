"""What explain, whatif and history cost on 1,000 nodes with 10,000 tasks and a full history.

    python -m benchmarks.question_speed [--nodes 1000] [--tasks 100] [--full 1]

Prints the CPU milliseconds of each request, and the longest time for which it held the leader's loop.
`--full 0` does not fill the history first.
"""

import asyncio
import itertools
import time
from typing import Unpack

import msgspec

from benchmarks.peers import arguments
from benchmarks.plan_speed import NODES, TASKS, grown, updates, watch
from swarmd.daemon.main import calm_collector
from swarmd.store.history import History
from swarmd.wire.times import rfc3339
from tests.unit.api.fake_cluster import Api, FakeCluster, Parts
from tests.unit.dispatcher.cluster import constraints, spec


def filled(log: History, now: int) -> History:
    """The log with its own events repeated until it has reached its limit."""
    events = itertools.cycle([event for chunk in log.chunks() for event in chunk.events()])
    start = log.complete_since
    while log.complete_since == start:
        log = log.appended(msgspec.structs.replace(next(events), number=log.count + 1, time=now))
    size = sum(len(chunk.data) for chunk in log.chunks())
    print(f"a full log: {log.count} events, {size / 2**20:.1f} MiB compressed")
    return log


async def measure(api: Api, what: str, route: str, **parts: Unpack[Parts]) -> None:
    """One row of the table."""
    turns: list[float] = []
    async with asyncio.TaskGroup() as group:
        other = group.create_task(watch(turns))
        await asyncio.sleep(0)
        began = time.process_time()
        answer = await api.ask(route, **parts)
        taken = (time.process_time() - began) * 1e3
        await asyncio.sleep(0)
        other.cancel()
    assert answer.status == 200, answer
    print(f"{what:44} {taken:8.0f} {max(turns):8.0f}")


async def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=NODES, tasks=TASKS, full=1)
    nodes = options.nodes
    tasks = options.tasks
    calm_collector()
    cluster = grown(nodes, tasks)
    fake = FakeCluster()
    cluster.deploy(spec(10, name="picky", placement=constraints("node.labels.zone==b")))
    tables = cluster.tables
    if options.full:
        tables.object_history = filled(tables.object_history, cluster.now)
        tables.task_history = filled(tables.task_history, cluster.now)
    await fake.found()
    fake.tables = tables
    fake.now = cluster.now
    api = Api(fake)
    tenth = ",".join(f"n{number}" for number in range(1, nodes + 1, 10))
    stack = {"Requests": updates(cluster, 10, tasks)}
    oldest = rfc3339(tables.task_history.complete_since)
    print(f"{'CPU ms':44} {'request':>8} {'longest':>8}")
    await measure(api, "explain a service that every node refuses", "service_explain", id="picky")
    await measure(api, "explain a task", "task_explain", id="s50.1")
    await measure(api, "whatif: a node is down", "whatif", query={"down": "n3"})
    await measure(api, "whatif: a page of any-down", "whatif", query={"any-down": "1"})
    await measure(api, f"whatif: {nodes // 10} nodes are down", "whatif", query={"down": tenth})
    await measure(
        api,
        f"whatif: {nodes // 10} more nodes, {9 * tasks} more tasks",
        "whatif",
        query={"add": f"n1={nodes // 10}", "scale": f"s1={10 * tasks}"},
    )
    await measure(api, f"whatif: a stack updates {10 * tasks:,} tasks", "whatif", body=stack)
    await measure(api, "history: the last 100 events", "history")
    await measure(
        api,
        "history: 1,000 changes of services",
        "history",
        query={"kind": "service", "limit": 1_000},
    )
    await measure(api, "history: of one node", "history", query={"node": f"host-n{nodes // 2}"})
    await measure(api, "history: a search that reads every event", "history", query={"object": "s"})
    await measure(api, "history: the oldest state", "history_state", query={"at": oldest})


if __name__ == "__main__":
    asyncio.run(main())
