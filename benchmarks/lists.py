"""What `GET /services` costs for each service, at 1,000 and at 10,000 of them.

    python -m benchmarks.lists [--services 10000]

Prints CPU microseconds for each service: of the first list, which puts every spec into JSON, and of
those after it.
"""

import asyncio
import time

from benchmarks.peers import arguments
from swarmd.daemon.main import calm_collector
from swarmd.model.ids import ServiceID, Version
from swarmd.model.service import Service, StoredSpec
from swarmd.store.entry import PutService, PutSpec
from swarmd.wire.swarm import Standing
from tests.unit.api.fake_cluster import Api, FakeCluster
from tests.unit.dispatcher.cluster import Cluster, spec

LISTS = 5


def listed(count: int) -> tuple[float, float]:
    """Microseconds of the first list, and of the best of the others, for each service."""
    cluster = Cluster(nodes=1)
    served = FakeCluster()
    cluster.commit(*(change for number in range(count) for change in _new(number)))
    served.tables = cluster.tables
    served.said = Standing(state="active", is_manager=True)
    api = Api(served)
    taken = []
    for _ in range(LISTS):
        began = time.process_time()
        found = asyncio.run(api.get("service_list"))
        taken.append((time.process_time() - began) * 1e6 / count)
        assert isinstance(found, list)
        assert len(found) == count
    return taken[0], min(taken[1:])


def _new(number: int) -> tuple[PutSpec, PutService]:
    """A service without replicas."""
    identity = ServiceID(f"svc-{number}")
    version = Version(1)
    name = f"s{number}"
    stored = StoredSpec(service_id=identity, version=version, spec=spec(0, name=name))
    made = Service(id=identity, name=name, spec_version=version)
    return PutSpec(record=stored), PutService(record=made)


def main() -> None:
    """Run and print."""
    services = arguments(__doc__, services=10_000).services
    calm_collector()
    print(f"{'services':>8} {'first':>8} {'then':>8}")
    for count in (max(1, services // 10), services):
        first, then = listed(count)
        print(f"{count:8} {first:8.1f} {then:8.1f}")


if __name__ == "__main__":
    main()
