"""`swarmd stack check`: reports how each key of stack files is handled; needs no swarm."""

from collections.abc import Sequence
lazy from dataclasses import replace

import click

from swarmd.cli.command import Session, command, repeated
from swarmd.client.files import payload_data
from swarmd.lib.printable import in_lines
lazy from swarmd import compose
lazy from swarmd.api.writes.rehearsal import rehearse
lazy from swarmd.cli.commands.stack.files import load
lazy from swarmd.compose.check import checked
lazy from swarmd.compose.data_notes import placement_notes, writer_notes
lazy from swarmd.compose.unstartable import check_startable

#: The stack's name during a check.  Any name will do, because nothing is deployed.
_STACK = "stack"


@command("check", "FILE [FILE...]", count=(0, None))
@repeated("-c", "--compose-file", text='Path to a Compose file, or "-" to read from stdin')
@repeated("--profile", text='Include the services of a profile, or "*" for all')
def check(
    session: Session, args: list[str], *, compose_file: Sequence[str], profile: Sequence[str]
) -> None:
    """Say of each key whether it is taken, moved or left out, and why."""
    del session
    loaded = load([*compose_file, *args], profile)
    specs = compose.specs(loaded, _STACK, read_data=payload_data)  # refuses what `deploy` would
    rehearse(specs)
    check_startable(loaded)
    loaded = replace(loaded, notes=(*loaded.notes, *placement_notes(specs), *writer_notes(specs)))
    for part in checked(loaded):
        click.echo(in_lines(str(part)))
    click.echo("\nIt can be deployed: `swarmd stack deploy`.")
