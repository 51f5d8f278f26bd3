"""Thousands of seeds are run by one command: none ends the others, and the list at the end repeats each."""

import pytest

from swarmd.sim.many import progress, run_each
from swarmd.sim.outcome import Mix, Outcome

MANAGERS = Mix(only_managers=True)


def one(seed: int) -> Outcome:
    """The second breaks a rule, and the third its run."""
    if seed == 3:
        raise ExceptionGroup("of a task", [RuntimeError("everybody waits")])
    return Outcome(
        digest=f"d{seed}",
        violation="two leaders" if seed == 2 else "",
        answered=1,
        steps=1,
        command=MANAGERS.command(seed),
    )


@pytest.mark.parametrize("jobs", [1, 2])
def test_seeds_that_fail_stop_no_others_and_are_listed_with_their_commands(
    jobs: int, capfd: pytest.CaptureFixture[str]
) -> None:
    assert not run_each(one, range(1, 6), jobs, MANAGERS)
    said, told = capfd.readouterr()
    assert [line for line in said.splitlines() if line.startswith("digest")] == [
        f"digest: {digest}" for digest in ("d1", "d2", "", "d4", "d5")
    ]
    command = "python -m swarmd.sim --seed"
    assert told.splitlines() == [
        "5 seeds, 2 with a violation",
        f"{command} 2 --only-managers: two leaders",
        f"{command} 3 --only-managers: the run ended with RuntimeError('everybody waits')",
    ]


def test_an_interruption_ends_with_the_list_and_the_way_on(
    capfd: pytest.CaptureFixture[str],
) -> None:
    def interrupted(seed: int) -> Outcome:
        if seed == 3:
            raise KeyboardInterrupt
        return one(seed)

    with pytest.raises(KeyboardInterrupt):
        run_each(interrupted, range(1, 6), 1, MANAGERS)
    first, _, last = capfd.readouterr().err.splitlines()
    assert first == "2 seeds, 1 with a violation"
    assert last == "to resume: python -m swarmd.sim --seed 3 --only-managers --seeds 3"


def test_progress_says_how_long_it_will_take() -> None:
    told = progress(done=100, count=10_000, failed=1, took_s=60)
    assert told == "100 of 10000 seeds, 1 with a violation; 99 minutes to go"
