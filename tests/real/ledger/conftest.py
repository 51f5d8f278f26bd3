"""The shop that each module of this folder breaks."""

from collections.abc import Iterator

import pytest

from tests.real.ledger.work import release
from tests.real.shop import Shop, opened
from tests.real.swarm import RealSwarm
from tools.lab.clock import WallClock


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """On three managers, each with its own wall clock, under load."""
    folder = tmp_path_factory.mktemp("shop")
    hosts.reset()
    for number, daemon in hosts.daemons.items():
        daemon.clock = WallClock(folder / f"clock{number}")
    hosts.form(managers=3)
    with opened(hosts, folder) as made:
        made.environment["DUMP_SCHEDULE"] = "@yearly"
        file = made.files / "stack.yml"
        limit = "\n      resources: {limits: {memory: 96M}}"
        file.write_text(file.read_text().replace("replicas: 3", f"replicas: 3{limit}"))
        release(made)
        with made.load.running():
            yield made
