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
    found = session.client.get(_PATH) if dry_run else session.client.post(_PATH)
    assert isinstance(found, dict)
    click.echo(one_line(f"The swarm's time:     {found['SwarmTime'][:19]}Z"))
    click.echo(one_line(f"The managers' clocks: {found['ClockTime'][:19]}Z"))
    step = round(found["Step"], -9)
    change = f"set {'back' if step < 0 else 'forward'} by {duration_text(abs(step))}"
    if not step:
        click.echo("They agree, so there is nothing to reset.")
    elif dry_run:
        click.echo(f"The swarm's time would be {change}.")
        click.echo("If the managers' clocks are right, run: swarmd swarm reset-time")
    else:
        click.echo(f"The swarm's time was {change}.")
    for warning in found["Warnings"]:
        click.echo(one_line(f"WARNING: {warning}"), err=True)
