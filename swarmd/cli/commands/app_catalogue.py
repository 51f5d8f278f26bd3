"""`swarmd app search`, `show` and `ls`: list app templates, and the apps installed from them.

A catalogue is a folder or git repository of templates.  These commands are separate from `app` so
that they start quickly, without importing the deployment code.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from swarmd.cli.command import LazyGroup, Session, command, switch
from swarmd.cli.format.tables import ellipsis, table
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import one_line
from swarmd.model.names import NAMESPACE_LABEL
lazy from swarmd.apps import catalogue
lazy from swarmd.apps.record import Record, describe_damage, fetch_records
lazy from swarmd.apps.template import parse

_CELL_WIDTH = 80

app = LazyGroup(
    "app",
    {
        "export": ("swarmd.cli.commands.app:export", "Write an app as a Compose project"),
        "install": ("swarmd.cli.commands.app:install", "Install an app from a template"),
        "list": (f"{__name__}:ls", ""),
        "ls": (f"{__name__}:ls", "List the installed apps"),
        "search": (f"{__name__}:search", "Search a catalogue of templates"),
        "show": (f"{__name__}:show", "Show a template and its parameters"),
        "upgrade": ("swarmd.cli.commands.app:upgrade", "Deploy the newest template of an app"),
    },
    "Install applications from templates",
)


def catalogue_flags[F: Callable[..., Any]](function: F) -> F:
    """Add the flags that choose a catalogue."""
    function = switch("--refresh", text="Fetch the catalogue even if it is cached")(function)
    text = "A folder of templates, or a git repository as URL[#REF] (default $SWARMD_CATALOGUE)"
    return click.option("--catalogue", default="", help=text)(function)


def find_entry(name: str, flags: Mapping[str, Any]) -> catalogue.Entry:
    """Find a template by its name in the catalogue, or by the path of its folder."""
    if "/" in name or name == ".":
        folder = Path(name).resolve()
        return catalogue.find(str(folder), folder.name)
    return catalogue.find(_get_source(flags), name, refresh=flags["refresh"])


def _get_source(flags: Mapping[str, Any]) -> str:
    if source := flags["catalogue"] or os.environ.get("SWARMD_CATALOGUE"):
        return str(source)
    raise InvalidArgumentError(
        "name a catalogue with --catalogue or SWARMD_CATALOGUE: a folder, or a git repository "
        "such as https://github.com/Dokploy/templates"
    )


def _print_table(headings: str, rows: Iterable[Sequence[str]]) -> None:
    click.echo(table([headings.split(), *(list(map(one_line, row)) for row in rows)]), nl=False)


@command("search", "[WORD...]", count=(0, None))
@catalogue_flags
def search(_session: Session, words: list[str], /, **flags: Any) -> None:
    """List the templates whose name, description or tags have all the words."""
    entries = catalogue.search(_get_source(flags), words, refresh=flags["refresh"])
    rows = (
        (
            entry.name,
            ellipsis(entry.meta.version, 20),
            ellipsis(entry.problem or entry.meta.description, _CELL_WIDTH),
        )
        for entry in entries
    )
    _print_table("NAME VERSION DESCRIPTION", rows)


@command("show", "TEMPLATE", count=(1, 1))
@catalogue_flags
def show(_session: Session, args: list[str], /, **flags: Any) -> None:
    """Show a template, and the parameters that --set can give it."""
    entry = find_entry(args[0], flags)
    parameters = parse(entry).list_parameters()
    title = f"{entry.meta.name or entry.name} {entry.meta.version}"
    for line in (title, entry.meta.description, f"From {entry.source} {entry.commit[:12]}", ""):
        click.echo(one_line(line).rstrip())
    _print_table("PARAMETER DEFAULT", parameters.items())


@command("ls")
def ls(session: Session, _args: list[str]) -> None:
    """List the installed apps, and the removed ones whose parameters are kept."""
    services = session.client.list("/services")
    states = {service["Spec"]["Labels"].get(NAMESPACE_LABEL): "installed" for service in services}
    records = fetch_records(session.client)
    rows = []
    for stack, record in records.items():
        state = states.get(stack, "removed") if record else "unreadable"
        app = record or Record(stack=stack)
        commit = app.commit[:12]
        rows.append((stack, state, app.template, app.version, app.domain, app.source, commit))
    _print_table("NAME STATE TEMPLATE VERSION DOMAIN CATALOGUE COMMIT", rows)
    for stack, record in records.items():
        if record is None:
            click.echo(one_line(f"WARNING: {describe_damage(stack)}"), err=True)
