"""A simulated swarm for each test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.stacks.simulated import Shop, simulated


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        yield made
