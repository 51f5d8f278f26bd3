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
#: Each workload, and each variant that the number of a seed chooses.  `make seeds` runs more.
RUNS = {
    # Seeds 2, 3 and 4 add variants of the usual workload, and `test_digest.py` runs seed 5.
    **{f"seed {seed}": partial(run, seed) for seed in range(5)},
    "fleet 0": partial(run, 0, mix=Mix(fleet=True)),
    "shared volumes 3": partial(run, 3, mix=Mix(fleet=True)),
    **{f"mirrors {seed}": partial(run, seed, mix=Mix(fleet=True)) for seed in (5, 8)},
    **{f"application {seed}": partial(run, seed, mix=APPLICATION) for seed in range(2)},
    "routes 0": partial(run, 0, mix=Mix(routes=True)),
    "tenant 0": partial(run, 0, mix=Mix(tenant=True)),
    "logins 0": partial(run, 0, mix=Mix(tenant=True, logins=True)),
    "previews 1": partial(run, 1, mix=Mix(previews=True)),  # the leader stalls during a TTL
    "canaries 0": partial(run, 0, mix=Mix(canaries=True)),
    "verdicts 0": partial(run, 0, mix=Mix(canaries=True, routes=True)),
    "followers 1": partial(run, 1, mix=Mix(followers=True, workers=0)),
    "ledger 0": partial(run, 0, mix=SITE),
    "floating 1": partial(run, 1, mix=Mix(ledger=True, floating=True, managers=1)),
    "as if large 0": partial(as_if_large, 0, Mix()),
    "an application as if large": partial(as_if_large, 0, APPLICATION),
    "alone 0": partial(run, 0, mix=ALONE),
    **{f"managers {seed}": partial(run, seed, mix=Mix(only_managers=True)) for seed in range(30)},
}
#: `make test` runs these, which take about a minute.
SMOKE = ("seed 0", "fleet 0", "application 0", "logins 0", "verdicts 0", "ledger 0", "managers 0")
CASES = [
    pytest.param(job, id=name, marks=[pytest.mark.smoke] if name in SMOKE else [])
    for name, job in RUNS.items()
]


@pytest.mark.parametrize("simulate", CASES)
def test_what_was_broken_and_healed_is_well(simulate: Callable[[], Outcome]) -> None:
    outcome = simulate()
    assert not outcome.violation, outcome.report
    assert outcome.answered > 0
