"""What the forecasts of all deaths cost on 100 nodes with 500 protected projects.

    python -m benchmarks.forecasts [--nodes 100] [--projects 500]

Prints the CPU milliseconds of each.  For the leader's work, it adds the longest time for which that
held its loop.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable

from benchmarks.peers import arguments
from benchmarks.plan_speed import watch
from benchmarks.question_speed import measure
from swarmd.daemon.main import calm_collector
from swarmd.model.storage.operation import Action
from swarmd.volumes.recovery import Method, forecast_recovery
from swarmd.volumes.slots import bound_slots
from tests.unit.api.fake_cluster import Api, FakeCluster
from tests.unit.volumes.cluster_leader import ClusterLeader
from tests.unit.volumes.protected_cluster import ProtectedCluster


def print_cost(what: str, compute: Callable[[], object]) -> None:
    """One row of the table."""
    began = time.process_time()
    compute()
    print(f"{what:44} {(time.process_time() - began) * 1e3:8.0f}")


async def print_turns(what: str, work: Callable[[], Awaitable[object]]) -> None:
    """One row of the table, with the longest turn."""
    turns: list[float] = []
    async with asyncio.TaskGroup() as group:
        other = group.create_task(watch(turns))
        await asyncio.sleep(0)
        began = time.process_time()
        await work()
        taken = (time.process_time() - began) * 1e3
        await asyncio.sleep(0)
        other.cancel()
    print(f"{what:44} {taken:8.0f} {max(turns):8.0f}")


async def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=100, projects=500)
    calm_collector()
    cluster = ProtectedCluster(options.nodes, options.projects)
    for name in ("", *(service.name for service, _, _ in bound_slots(cluster.tables))):
        cluster.record(Action.PRUNE, name)  # so that no operation is due
        cluster.record(Action.TRIAL, name)
    view = cluster.tables.view()
    now = cluster.now

    def forecast_all() -> None:
        methods = [forecast_recovery(view, *place, now).method for place in bound_slots(view)]
        assert methods == [Method.FAILOVER] * options.projects

    print(f"{'CPU ms':44} {'in all':>8} {'longest':>8}")
    print_cost("the forecast of each host's death", forecast_all)
    leader = ClusterLeader(cluster)
    await print_turns("the leader's pass over the leases", leader.pass_over_leases)
    await leader.pass_over_volumes()  # completes the records of the mirrors
    await print_turns("its whole pass, with schedules and mirrors", leader.pass_over_volumes)
    await print_turns("its search for all problems", leader.search)
    fake = FakeCluster()
    await fake.found()
    fake.tables = cluster.tables
    fake.now = cluster.now
    api = Api(fake)
    await measure(api, "the console's marks", "operation_list", query={"protection": "1"})
    await measure(api, "whatif: a page of any-down", "whatif", query={"any-down": "1"})


if __name__ == "__main__":
    asyncio.run(main())
