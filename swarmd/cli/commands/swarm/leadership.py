"""`swarmd swarm transfer-leadership`: makes another manager the leader."""

import click

from swarmd.cli.command import Session, command
from swarmd.lib.printable import one_line


@command("transfer-leadership", "[NODE]", count=(0, 1))
def transfer_leadership(session: Session, args: list[str]) -> None:
    """Transfer leadership to another manager.

    The default NODE is the most up-to-date manager.  Nothing stops, and no request is lost.  If
    that manager does not take over within three seconds, the leader stays the same.
    """
    query = {"to": args[0]} if args else None
    leader = session.client.post("/swarmd/transfer-leadership", query=query)
    assert isinstance(leader, dict)
    click.echo(one_line(f"{leader['Hostname']} leads."))
