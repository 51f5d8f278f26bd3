"""`swarmd stack schema`: prints the JSON Schema of Compose files."""

import json

import click

from swarmd.cli.command import Session, command
lazy from swarmd.compose.format.editor_schema import build_editor_schema


@command("schema")
def schema(session: Session, args: list[str]) -> None:
    """Print a JSON Schema of Compose files, with swarmd's labels.

    With it, an editor completes keys and labels, and marks typos.  No daemon is needed.
    """
    del session, args
    click.echo(json.dumps(build_editor_schema(), indent=2))
