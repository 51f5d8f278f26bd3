"""Each schedule holds; `tests.sim.planted` shows that it breaks with the bug that it is there for."""

from collections.abc import Callable

import pytest

from tests.sim.raft.world import World
from tests.unit.raft.transcripts import TRANSCRIPTS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("schedule", TRANSCRIPTS, ids=lambda schedule: schedule.__name__)
def test_the_schedule_breaks_no_promise(schedule: Callable[[], World]) -> None:
    assert schedule().violations == []
