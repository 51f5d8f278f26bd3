"""What revisions and saved plans cost on 1,000 nodes with 10,000 tasks.

    python -m benchmarks.stack_speed

The stack has 10 services of 100 tasks, and each gets another image.  Prints CPU milliseconds.
"""

import asyncio
import json
import time
from typing import Any, Unpack

from benchmarks.plan_speed import SERVICES, TASKS
from swarmd.daemon.main import calm_collector
from swarmd.explain.fast_forward import fast_forwarded
from swarmd.explain.forecast import HORIZON, Forecast
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.store.entry import Delete, Kind, PutNode, PutSpec
from swarmd.store.tables import Tables
from tests.unit.api.fake_cluster import Api, FakeCluster, Parts, service, worker

IN_STACK, UPDATES = 10, 300


def body(number: int, image: str) -> dict[str, object]:
    labels = {NAMESPACE_LABEL: "shop"} if number < IN_STACK else {}
    template = {"ContainerSpec": {"Image": image}}
    return service(f"s{number}", TASKS, Labels=labels, TaskTemplate=template)


async def measure(api: Api, name: str, **parts: Unpack[Parts]) -> Any:
    began = time.process_time()
    answer = await api.ask(name, **parts)
    print(f"{name:32} {(time.process_time() - began) * 1e3:8.1f}")
    assert answer.status == 200, answer
    assert isinstance(answer.body, bytes)
    return json.loads(answer.body)


async def measure_updates(api: Api, what: str, number: int) -> None:
    began = time.process_time()
    for count in range(UPDATES):
        query = {"version": api.cluster.tables.index}
        answer = await api.ask(
            "service_update", id=f"s{number}", query=query, body=body(number, f"i:{count}")
        )
        assert answer.status == 200, answer
    print(f"{what:32} {(time.process_time() - began) * 1e3 / UPDATES:8.2f}")


def converge(cluster: FakeCluster) -> None:
    """Run the leader and the agents until nothing changes."""
    forecast = Forecast(cluster.view(), cluster.now)
    forecast.change(*fast_forwarded(cluster.view(), HORIZON)[0])
    for _ in forecast.run():
        pass
    forecast.change(*(PutSpec(record=one) for one in cluster.view().all_specs()))
    cluster.tables, cluster.now = Tables.of(forecast.view()), forecast.now


async def main() -> None:
    calm_collector()
    cluster = FakeCluster()
    await cluster.found()
    await cluster.commit(Delete(kind=Kind.NETWORK, id="ingressid"))  # too small for these nodes
    await cluster.commit(*(PutNode(record=worker(f"w{number}")) for number in range(999)))
    api = Api(cluster)
    for number in range(SERVICES):
        await api.create(body(number, "web:1"))
    converge(cluster)
    assert sum(task.is_running for task in cluster.tables.tasks()) == SERVICES * TASKS
    query = {"version": str(cluster.tables.index)}
    requests = [
        {
            "Method": "POST",
            "Path": f"/services/s{n}/update",
            "Query": query,
            "Body": body(n, "web:2"),
        }
        for n in range(IN_STACK)
    ]
    plan = await measure(api, "stack_plan", id="shop", body={"Seed": "x", "Requests": requests})
    await measure(api, "stack_apply", id="shop", query={"plan": plan["ID"]})
    converge(cluster)
    for name in ("stack_history", "stack_diff", "stack_rollback_plan", "stack_rollback"):
        await measure(api, name, id="shop")
    await measure_updates(api, "service_update, in the stack", 0)
    await measure_updates(api, "service_update, in no stack", IN_STACK)


if __name__ == "__main__":
    asyncio.run(main())
