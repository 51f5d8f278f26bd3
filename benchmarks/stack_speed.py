"""What revisions and saved plans cost on 1,000 nodes with 10,000 tasks.

    python -m benchmarks.stack_speed [--nodes 1000] [--tasks 100] [--updates 300]

The stack has 10 services of 100 tasks, and each gets another image.  Prints CPU milliseconds.
"""

import asyncio
import json
import time
from typing import Any, Unpack

from benchmarks.peers import arguments
from benchmarks.plan_speed import NODES, SERVICES, TASKS
from swarmd.daemon.main import calm_collector
from swarmd.explain.fast_forward import fast_forwarded
from swarmd.explain.forecast import HORIZON, Forecast
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.store.entry import Delete, Kind, PutNode, PutSpec
from swarmd.store.tables import Tables
from tests.unit.api.fake_cluster import Api, FakeCluster, Parts, service, worker

IN_STACK = 10


def body(number: int, image: str, tasks: int) -> dict[str, object]:
    labels = {NAMESPACE_LABEL: "shop"} if number < IN_STACK else {}
    template = {"ContainerSpec": {"Image": image}}
    return service(f"s{number}", tasks, Labels=labels, TaskTemplate=template)


async def measure(api: Api, name: str, **parts: Unpack[Parts]) -> Any:
    began = time.process_time()
    answer = await api.ask(name, **parts)
    print(f"{name:32} {(time.process_time() - began) * 1e3:8.1f}")
    assert answer.status == 200, answer
    assert isinstance(answer.body, bytes)
    return json.loads(answer.body)


async def measure_updates(api: Api, what: str, number: int, tasks: int, updates: int) -> None:
    began = time.process_time()
    for count in range(updates):
        query = {"version": api.cluster.tables.index}
        answer = await api.ask(
            "service_update", id=f"s{number}", query=query, body=body(number, f"i:{count}", tasks)
        )
        assert answer.status == 200, answer
    print(f"{what:32} {(time.process_time() - began) * 1e3 / updates:8.2f}")


def converge(cluster: FakeCluster) -> None:
    """Run the leader and the agents until nothing changes."""
    forecast = Forecast(cluster.view(), cluster.now)
    forecast.change(*fast_forwarded(cluster.view(), HORIZON)[0])
    for _ in forecast.run():
        pass
    forecast.change(*(PutSpec(record=one) for one in cluster.view().all_specs()))
    cluster.tables = Tables.of(forecast.view())
    cluster.now = forecast.now


async def main() -> None:
    options = arguments(__doc__, nodes=NODES, tasks=TASKS, updates=300)
    nodes = options.nodes
    tasks = options.tasks
    calm_collector()
    cluster = FakeCluster()
    await cluster.found()
    await cluster.commit(Delete(kind=Kind.NETWORK, id="ingressid"))  # too small for these nodes
    await cluster.commit(*(PutNode(record=worker(f"w{number}")) for number in range(nodes - 1)))
    api = Api(cluster)
    for number in range(SERVICES):
        await api.create(body(number, "web:1", tasks))
    converge(cluster)
    assert sum(task.is_running for task in cluster.tables.tasks()) == SERVICES * tasks
    query = {"version": str(cluster.tables.index)}
    requests = [
        {
            "Method": "POST",
            "Path": f"/services/s{n}/update",
            "Query": query,
            "Body": body(n, "web:2", tasks),
        }
        for n in range(IN_STACK)
    ]
    plan = await measure(api, "stack_plan", id="shop", body={"Seed": "x", "Requests": requests})
    await measure(api, "stack_apply", id="shop", query={"plan": plan["ID"]}, body={})
    converge(cluster)
    for name in ("stack_history", "stack_diff", "stack_rollback_plan"):
        await measure(api, name, id="shop")
    await measure(api, "stack_rollback", id="shop", body={})
    await measure_updates(api, "service_update, in the stack", 0, tasks, options.updates)
    await measure_updates(api, "service_update, in no stack", IN_STACK, tasks, options.updates)


if __name__ == "__main__":
    asyncio.run(main())
