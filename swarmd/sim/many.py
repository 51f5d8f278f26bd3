"""Runs many seeds, prints the progress, and lists those that violated an invariant.

However a seed fails, it does not stop the others.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import click

from swarmd.lib.tasks import leaves
from swarmd.sim.outcome import Mix, Outcome

#: Interval of progress lines.
TELL_S = 30.0
Run = Callable[[int], Outcome]


def run_each(one: Run, seeds: Sequence[int], jobs: int, mix: Mix) -> bool:
    """Run the seeds and print their outcomes in order; True if none had a violation.

    If interrupted, prints the failures so far and the command that continues the run.
    """
    failed: list[Outcome] = []
    done = 0
    began = time.perf_counter()
    reported_at = began
    try:
        for outcome in _run_seeds(partial(_run_catching, one, mix), seeds, jobs):
            done += 1
            click.echo(f"{outcome.report}\ndigest: {outcome.digest}")
            if outcome.violation:
                failed.append(outcome)
            now = time.perf_counter()
            if now - reported_at >= TELL_S:
                reported_at = now
                click.echo(progress(done, len(seeds), len(failed), now - began), err=True)
    finally:
        click.echo(summary(done, failed), err=True)
        if left := len(seeds) - done:
            click.echo(f"to resume: {mix.command(seeds[done])} --seeds {left}", err=True)
    return not failed


def progress(done: int, count: int, failed: int, took_s: float) -> str:
    """A progress line with an estimate of the remaining time."""
    left_min = took_s / done * (count - done) / 60
    return f"{done} of {count} seeds, {failed} with a violation; {left_min:.0f} minutes to go"


def summary(done: int, failed: Sequence[Outcome]) -> str:
    """The number of seeds run, and the command and violation of each that failed."""
    lines = [f"{outcome.command}: {outcome.violation}" for outcome in failed]
    return "\n".join([f"{done} seeds, {len(failed)} with a violation", *lines])


def _run_seeds(run_seed: Run, seeds: Sequence[int], jobs: int) -> Iterator[Outcome]:
    if jobs == 1:
        yield from map(run_seed, seeds)
        return
    pool = ProcessPoolExecutor(jobs)
    try:
        yield from pool.map(run_seed, seeds)
    finally:
        pool.shutdown(cancel_futures=True)


def _run_catching(run_seed: Run, mix: Mix, seed: int) -> Outcome:
    """Run a seed, and report an exception as a violation. Running it alone shows the traceback."""
    try:
        return run_seed(seed)
    except Exception as error:
        causes = "; ".join(repr(leaf) for leaf in leaves(error))
        return Outcome(
            digest="",
            violation=f"the run ended with {causes}",
            answered=0,
            steps=0,
            command=mix.command(seed),
        )
