"""A simulated swarm for each test, whose agents learn of each crash at once."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.stacks.simulated import Shop, simulated


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        for machine in made.swarm.world.machines:
            machine.engine.missed_events = 0
        yield made
