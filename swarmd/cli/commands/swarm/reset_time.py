"""`swarmd swarm reset-time`: sets the swarm's time to the managers' clocks."""

import click

from swarmd.cli.command import Session, command, switch
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import one_line

_PATH = "/swarmd/reset-time"


@command("reset-time")
@switch("--dry-run", text="Show both times, and change nothing")
def reset_time(session: Session, _args: list[str], *, dry_run: bool) -> None:
    """Set the swarm's time to the managers' clocks.

    Schedules, tokens and the history follow the swarm's time.  The times that were stored while it
    was wrong are corrected with it, and no task restarts.  Most managers' clocks must agree.
    """
    answer = session.client.get(_PATH) if dry_run else session.client.post(_PATH)
    assert isinstance(answer, dict)
    click.echo(one_line(f"The swarm's time:     {answer['SwarmTime'][:19]}Z"))
    click.echo(one_line(f"The managers' clocks: {answer['ClockTime'][:19]}Z"))
    step_ns = round(answer["Step"], -9)  # to whole seconds
    change = f"set {'back' if step_ns < 0 else 'forward'} by {duration_text(abs(step_ns))}"
    if not step_ns:
        click.echo("They agree, so there is nothing to reset.")
    elif dry_run:
        click.echo(f"The swarm's time would be {change}.")
        click.echo("If the managers' clocks are right, run: swarmd swarm reset-time")
    else:
        click.echo(f"The swarm's time was {change}.")
    for warning in answer["Warnings"]:
        click.echo(one_line(f"WARNING: {warning}"), err=True)
