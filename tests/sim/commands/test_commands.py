"""Seeds of the real commands.  `python -m tests.sim.commands FIRST LAST` runs others."""

import pytest

from tests.sim.commands.sequences import draw, run


@pytest.mark.parametrize("seed", [*range(1, 9), 11, 13, 14, 26, 28, 39])
def test_no_sequence_loses_a_row(seed: int) -> None:
    assert run(seed, draw(seed)) == ""


@pytest.mark.parametrize("seed", [17, 34, 51])
def test_no_sequence_opens_what_was_closed(seed: int) -> None:
    assert run(seed, draw(seed)) == ""
