"""Runs a command with a client that only plans its writes, and prints the plan."""

import contextlib
import io
import json
import os
import sys
from collections.abc import Callable, Iterable

import click

from swarmd.cli.command import Session
from swarmd.cli.format.tables import Json
from swarmd.cli.plan.differences import Line, told
from swarmd.client.planned import PlannedClient
from swarmd.errors import SwarmError

#: Exit status of a plan that changes something.
CHANGES = 2


def plan(
    session: Session,
    command: Callable[[Session], object],
    *,
    is_json: bool,
    with_values: bool = False,
) -> int:
    """Print what `command` would do.  The returned exit status says whether anything would change."""
    client = record(session, command, is_json=is_json)
    return show(client.outcome(with_values=with_values), is_json=is_json)


def record(
    session: Session, command: Callable[[Session], object], *, is_json: bool
) -> PlannedClient:
    """Run `command` with a client that records its writes, and return that client.

    The command's progress output is hidden; its warnings are shown.  If it raises, the plan up to
    that point is printed first.
    """
    client = PlannedClient(session.client.host)
    try:
        with contextlib.redirect_stdout(io.StringIO()):
            command(Session(client.host, client))
    except SwarmError:
        if client.has_written and not is_json:
            forecast = client.outcome()
            if forecast["Differences"]:
                click.echo("These changes would be made before the error below:\n")
                show(forecast, is_json=False)
        raise
    return client


def show(found: Json, *, is_json: bool) -> int:
    """Print a forecast, and return the exit status for it."""
    if is_json:
        click.echo(json.dumps(found["Differences"], indent=4, ensure_ascii=False))
    else:
        print_lines(told(found["Differences"], is_exact=found["IsExact"]))
    return CHANGES if any(difference["Action"] for difference in found["Differences"]) else 0


def print_lines(lines: Iterable[Line]) -> None:
    """Print the lines, in colour on a terminal."""
    is_coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    for text, colour in lines:
        click.echo(click.style(text, fg=colour) if colour and is_coloured else text)
