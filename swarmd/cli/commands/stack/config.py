"""`swarmd stack config`: prints the merged stack files."""

from collections.abc import Sequence

import click

from swarmd.cli.command import Session, command, repeated, switch
lazy from swarmd.cli.commands.stack.files import load
lazy from swarmd.compose.render import render


@command("config")
@repeated("-c", "--compose-file", text='Path to a Compose file, or "-" to read from stdin')
@repeated("--profile", text='Include the services of a profile, or "*" for all')
@switch("--skip-interpolation", text="Skip interpolation and output only merged config")
def config(
    session: Session,
    args: list[str],
    *,
    compose_file: Sequence[str],
    profile: Sequence[str],
    skip_interpolation: bool,
) -> None:
    """Print the stack files as one, merged and with their variables replaced."""
    del session, args
    loaded = load(compose_file, profile, interpolate=not skip_interpolation)
    click.echo(render(loaded), nl=False)
