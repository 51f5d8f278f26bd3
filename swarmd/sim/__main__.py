"""`python -m swarmd.sim --seed 7` runs one seed and prints its digest; `--seeds 50` runs fifty.

`--only-managers --seeds 10000 --jobs 2` is the long test of Raft and the store.  `--story alpha`
prints the events of a service, task or host.
"""

import logging
import sys
from functools import partial
from typing import Any

import click

from swarmd.sim.faults import Faults
from swarmd.sim.many import run_each
from swarmd.sim.outcome import Mix, Outcome
from swarmd.sim.run import run
from swarmd.sim.story import Story
from swarmd.sim.workloads.outages import Outages
from swarmd.sim.world import World


@click.command()
@click.option("--seed", type=int, default=0, help="Seed to run (default 0)")
@click.option(
    "--seeds", type=click.IntRange(min=1), help="Number of seeds to run, starting at --seed"
)
@click.option("--jobs", type=click.IntRange(min=1), default=1, help="Number of parallel processes")
@click.option("--story", metavar="NAME|ID", help="Print the events of a service, task or host")
@click.option(
    "--managers",
    type=click.IntRange(min=1),
    default=Mix().managers,
    help="Initial number of managers",
)
@click.option(
    "--workers", type=click.IntRange(min=0), default=Mix().workers, help="Initial number of workers"
)
@click.option("--only-managers", is_flag=True, help="Run only Raft and the store (faster)")
@click.option("--fleet", is_flag=True, help="Run scheduled, autoscaled and stateful services")
@click.option("--application", is_flag=True, help="Deploy good and broken releases of one stack")
@click.option("--canaries", is_flag=True, help="Promote, abort, pause and resume canaries")
@click.option(
    "--routes", is_flag=True, help="Give the usual services routes, and canaries verdicts"
)
@click.option("--tenant", is_flag=True, help="Ask for more than the quota of a stack")
@click.option("--followers", is_flag=True, help="Push to a followed tag and a followed branch")
@click.option("--previews", is_flag=True, help="Create, renew and keep stacks that expire")
@click.option("--ledger", is_flag=True, help="Judge status and messages by what clients get")
@click.option("--floating", is_flag=True, help="With --ledger: clients know only one address")
@click.option("--logins", is_flag=True, help="With --tenant: let the swarm log in to a registry")
@click.option(
    "--fault",
    "faults",
    type=click.Choice([name for name, _, _ in Faults.KINDS] + list(Outages.KINDS)),
    multiple=True,
    help="Inject only this kind of fault (can be repeated)",
)
def main(seed: int, seeds: int | None, jobs: int, story: str | None, **mix: Any) -> None:
    """Boot the real daemons on simulated ports, break them, heal them, check the invariants."""
    chosen = Mix(**mix)
    workloads = (chosen.fleet, chosen.application, chosen.tenant, chosen.canaries, chosen.ledger)
    if sum(workloads) + chosen.followers + chosen.previews + chosen.only_managers > 1:
        raise click.UsageError(
            "choose one of --fleet, --application, --tenant, --canaries, --followers, "
            "--previews, --ledger and --only-managers"
        )
    for fault in chosen.faults:
        if fault in Outages.KINDS and not chosen.ledger:
            raise click.UsageError(f"--fault {fault} needs --ledger")
    run_seed = partial(_run, chosen, story)
    if seeds:
        sys.exit(not run_each(run_seed, range(seed, seed + seeds), jobs, chosen))
    outcome = run_seed(seed)
    click.echo(f"{outcome.report}\ndigest: {outcome.digest}")
    sys.exit(bool(outcome.violation))


def _run(mix: Mix, story: str | None, seed: int) -> Outcome:
    logging.disable(logging.CRITICAL)

    def prepare(world: World) -> None:
        if story:
            Story(world, story, click.echo)

    return run(seed, prepare, mix)


if __name__ == "__main__":
    main()
