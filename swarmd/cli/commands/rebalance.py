"""`swarmd rebalance`: spreads running tasks evenly, once."""

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.whatif import told
from swarmd.cli.format.tables import json_text
from swarmd.lib.printable import one_line

_PATH = "/swarmd/rebalance"


@command("rebalance", "[SERVICE...]", count=(0, None))
@switch("--dry-run", text="Show the moves without making them")
@switch("--json", text="Print as JSON")
def rebalance(session: Session, args: list[str], *, dry_run: bool, json: bool) -> None:
    """Move tasks to nodes that have less than their share.

    Without names, this applies to all replicated services.  Each new task runs before the old one
    stops.  Tasks with volumes or writable bind mounts stay where they are.
    """
    client = session.client
    query = {"services": ",".join(args)}
    answer = client.get(_PATH, query) if dry_run else client.post(_PATH, query=query)
    assert isinstance(answer, dict)
    if json:
        click.echo(json_text(answer, indent=4))
        return
    lines = [*told(answer["Services"])] if answer["Services"] else ["There is nothing to move."]
    lines += [f"{name} is skipped: {why}" for name, why in sorted(answer["Skipped"].items())]
    if answer["Services"] and not dry_run:
        lines.append("The moves have started. To follow them: swarmd service ps SERVICE")
    click.echo("\n".join(map(one_line, lines)))
