"""Seeds of the real commands.  `python -m tests.sim.commands FIRST LAST` runs others."""

import pytest

from tests.sim.commands.sequences import draw, run

#: One seed for each kind of sequence that `draw` has.
SEEDS = {
    "a project": 2,
    "handovers": 3,
    "a mirror": 4,
    "an early protection": 5,
    "an arrived stack": 11,
    "a plain stack that is protected late": 14,
    "a volume of the image": 13,
    "a host folder": 26,
    "a named volume": 39,
}


@pytest.mark.parametrize("seed", SEEDS.values(), ids=SEEDS)
def test_no_sequence_loses_a_row(seed: int) -> None:
    assert run(seed, draw(seed)) == ""


@pytest.mark.parametrize("seed", [17, 34, 51])
def test_no_sequence_opens_what_was_closed(seed: int) -> None:
    assert run(seed, draw(seed)) == ""
