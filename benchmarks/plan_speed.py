"""What an answer to "what would change?" costs on 1,000 nodes with 10,000 tasks.

    python -m benchmarks.plan_speed [--nodes 1000] [--tasks 100]

Prints CPU milliseconds of `POST /swarmd/plan`, the longest time for which it held the leader's loop, and
how many tasks it found to start or stop.
"""

import asyncio
import json
import time

from benchmarks.peers import arguments
from swarmd.daemon.main import calm_collector
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import STICKY
from swarmd.model.storage.volumes import SHARED_HOME
from tests.unit.api.fake_cluster import Api, FakeCluster, service
from tests.unit.dispatcher.cluster import Cluster, spec

NODES = 1_000
SERVICES = 100
TASKS = 100


def grown(nodes: int, tasks: int) -> Cluster:
    """All tasks run, and nothing is left to do."""
    cluster = Cluster(nodes=nodes)
    for number in range(SERVICES):
        cluster.deploy(spec(tasks, name=f"s{number}"))
    cluster.pass_time(60)
    return cluster


def updates(cluster: Cluster, count: int, replicas: int) -> list[object]:
    """Requests that bring another image to so many services."""
    query = {"version": str(cluster.tables.index)}
    return [
        {
            "Method": "POST",
            "Path": f"/services/s{number}/update",
            "Query": query,
            "Body": service(f"s{number}", replicas),
        }
        for number in range(count)
    ]


def with_volumes(count: int) -> list[object]:
    """Requests that create so many services of one stack, each with a volume, as `up` makes them."""
    requests: list[object] = []
    for name in (f"shop_db{number}" for number in range(count)):
        owner = {NAMESPACE_LABEL: "shop"}
        mount = {
            "Type": "volume",
            "Source": name,
            "Target": "/d",
            "VolumeOptions": {"Labels": owner},
        }
        body = {
            "Name": name,
            "Labels": {**owner, STICKY: "yes", SHARED_HOME: name},
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": [mount]}},
        }
        requests.append({"Method": "POST", "Path": "/services/create", "Body": body})
    return requests


async def watch(turns: list[float]) -> None:
    """Note how long each turn of the loop takes that others have."""
    while True:
        began = time.process_time()
        await asyncio.sleep(0)
        turns.append((time.process_time() - began) * 1e3)


async def measure(api: Api, what: str, requests: list[object]) -> None:
    """One row of the table."""
    turns: list[float] = []
    began = time.process_time()
    async with asyncio.TaskGroup() as group:
        other = group.create_task(watch(turns))
        await asyncio.sleep(0)
        answer = await api.ask("plan", body={"Requests": requests})
        await asyncio.sleep(0)
        other.cancel()
    taken = (time.process_time() - began) * 1e3
    assert isinstance(answer.body, bytes)
    found = json.loads(answer.body)
    assert "Differences" in found, found
    moved = sum(len(one["Tasks"]) for one in found["Differences"])
    print(f"{what:44} {taken:8.0f} {max(turns):8.0f} {moved:8}")


async def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=NODES, tasks=TASKS)
    nodes = options.nodes
    tasks = options.tasks
    calm_collector()
    cluster = grown(nodes, tasks)
    fake = FakeCluster()
    await fake.found()
    fake.tables = cluster.tables
    fake.now = cluster.now
    api = Api(fake)
    new = {"Method": "POST", "Path": "/services/create", "Body": service("new", 5 * tasks)}
    print(f"{'CPU ms':44} {'plan':>8} {'longest':>8} {'tasks':>8}")
    await measure(api, "nothing", [])
    await measure(api, f"a new service of {5 * tasks} tasks", [new])
    huge = {"Method": "POST", "Path": "/services/create", "Body": service("huge", 100 * tasks)}
    await measure(api, f"a new service of {100 * tasks:,} tasks", [huge])
    await measure(api, f"another image for a service of {tasks}", updates(cluster, 1, tasks))
    await measure(api, f"another image for 10 services of {tasks}", updates(cluster, 10, tasks))
    await measure(api, f"another image for 50 services of {tasks}", updates(cluster, 50, tasks))
    for count in (max(tasks // 2, 1), max(tasks // 2, 1) * 10):
        fake.tables = Cluster(nodes=3).tables
        await measure(api, f"{count} new services with volumes, 3 nodes", with_volumes(count))


if __name__ == "__main__":
    asyncio.run(main())
