"""Swarms, each broken and healed in its own way; all invariants hold in each.

To look at one that fails: `python -m swarmd.sim --seed N`, with the options that its report names.
"""

from collections.abc import Callable
from functools import partial

import pytest

from swarmd.sim.outcome import Mix, Outcome
from swarmd.sim.run import run


def as_if_large(seed, mix):
    """News reaches the nodes one after the other, and slowly if it can wait.

    The command in the report lacks these settings: run the test again to see a failure.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.dispatcher.wakeups.TOGETHER", 1)
        patch.setattr("swarmd.dispatcher.wakeups.PAUSE_S", 0.2)
        return run(seed, mix=mix)


#: Nobody else is elected meanwhile: what the one manager judges by is what it has read.
ALONE = Mix(managers=1, workers=4, faults=("stall",))
APPLICATION = Mix(application=True, workers=0)
SITE = Mix(ledger=True, managers=1)
RUNS = {
    **{f"seed {seed}": partial(run, seed) for seed in range(30)},
    **{f"fleet {seed}": partial(run, seed, mix=Mix(fleet=True)) for seed in range(4)},
    **{f"mirrors {seed}": partial(run, seed, mix=Mix(fleet=True)) for seed in (5, 8, 14)},
    **{f"application {seed}": partial(run, seed, mix=APPLICATION) for seed in range(6)},
    **{f"routes {seed}": partial(run, seed, mix=Mix(routes=True)) for seed in range(2)},
    **{f"tenant {seed}": partial(run, seed, mix=Mix(tenant=True)) for seed in range(2)},
    "logins 0": partial(run, 0, mix=Mix(tenant=True, logins=True)),
    "previews 0": partial(run, 0, mix=Mix(previews=True)),
    "previews 1": partial(run, 1, mix=Mix(previews=True)),  # the leader stalls during a TTL
    **{f"canaries {seed}": partial(run, seed, mix=Mix(canaries=True)) for seed in range(2)},
    **{f"verdicts {n}": partial(run, n, mix=Mix(canaries=True, routes=True)) for n in range(2)},
    **{f"followers {n}": partial(run, n, mix=Mix(followers=True, workers=0)) for n in (1, 2)},
    **{f"ledger {seed}": partial(run, seed, mix=SITE) for seed in range(2)},
    "floating 1": partial(run, 1, mix=Mix(ledger=True, floating=True, managers=1)),
    **{f"as if large {seed}": partial(as_if_large, seed, Mix()) for seed in range(2)},
    "an application as if large": partial(as_if_large, 0, APPLICATION),
    **{f"alone {seed}": partial(run, seed, mix=ALONE) for seed in range(3)},
    **{f"managers {seed}": partial(run, seed, mix=Mix(only_managers=True)) for seed in range(60)},
}
#: `make test` runs the first seed of each workload.
CASES = [
    pytest.param(job, id=name, marks=[pytest.mark.smoke] if name.endswith(" 0") else [])
    for name, job in RUNS.items()
]


@pytest.mark.parametrize("simulate", CASES)
def test_what_was_broken_and_healed_is_well(simulate: Callable[[], Outcome]) -> None:
    outcome = simulate()
    assert not outcome.violation, outcome.report
    assert outcome.answered > 0
