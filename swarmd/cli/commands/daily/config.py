"""`swarmd config` without a subcommand, which prints the project as `docker compose config` does."""

import os

import click

from swarmd.cli.commands.daily.target import warn
from swarmd.compose.notes import merge_notes
from swarmd.compose.render import render
from swarmd.deploy.project import Asked, NoProjectError, find


def print_project(ctx: click.Context, *, is_quiet: bool, lists_services: bool) -> None:
    """Print the project's merged files, without contacting a swarm.

    Without a project or a flag, print the help as `docker config` does.
    """
    flags = ctx.obj.project_flags
    try:
        project = find(Asked.from_flags(flags), os.environ, warn)
    except NoProjectError:
        if flags or is_quiet or lists_services:
            raise
        click.echo(ctx.get_help())
        return
    loaded, _ = project.load(flags.get("profile", ()))
    for note in merge_notes(note for note in loaded.notes if note.text not in project.warnings):
        warn(str(note))
    if lists_services and not is_quiet:
        click.echo("\n".join(sorted(loaded.written["services"])))
    elif not is_quiet:
        click.echo(render(loaded, project.name).replace("$", "$$"), nl=False)
