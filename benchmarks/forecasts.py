"""What the forecasts of all deaths cost on 100 nodes with 500 protected projects.

    python -m benchmarks.forecasts [--nodes 100] [--projects 500]

Prints the CPU milliseconds of each.  For a request, it adds the longest time for which that held the
leader's loop.
"""

import asyncio
import time
from collections.abc import Callable

from benchmarks.peers import arguments
from benchmarks.question_speed import measure
from swarmd.daemon.main import calm_collector
from swarmd.health.failovers import find_failover_problems
from swarmd.volumes.failover import plan_failovers
from swarmd.volumes.recovery import Method, forecast_recovery
from swarmd.volumes.slots import bound_slots
from tests.unit.api.fake_cluster import Api, FakeCluster
from tests.unit.volumes.protected_cluster import ProtectedCluster


def print_cost(what: str, compute: Callable[[], object]) -> None:
    """One row of the table."""
    began = time.process_time()
    compute()
    print(f"{what:44} {(time.process_time() - began) * 1e3:8.0f}")


async def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=100, projects=500)
    calm_collector()
    cluster = ProtectedCluster(options.nodes, options.projects)
    view = cluster.tables.view()
    now = cluster.now

    def forecast_all() -> None:
        methods = [forecast_recovery(view, *place, now).method for place in bound_slots(view)]
        assert methods == [Method.FAILOVER] * options.projects

    print(f"{'CPU ms':44} {'in all':>8} {'longest':>8}")
    print_cost("the forecast of each host's death", forecast_all)
    print_cost("the leader's pass over the leases", lambda: plan_failovers(view, now))
    print_cost("the problems of fail-overs", lambda: list(find_failover_problems(view, now)))
    fake = FakeCluster()
    await fake.found()
    fake.tables = cluster.tables
    fake.now = now
    api = Api(fake)
    await measure(api, "the console's marks", "operation_list", query={"protection": "1"})
    await measure(api, "whatif: a page of any-down", "whatif", query={"any-down": "1"})


if __name__ == "__main__":
    asyncio.run(main())
