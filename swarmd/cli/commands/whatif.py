"""`swarmd whatif`: forecasts where tasks would run after changes of nodes, services or stacks."""

import contextlib
import io
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import click

from swarmd.cli.command import Session, command, repeated, switch
from swarmd.cli.format.host_failures import format_failures
from swarmd.cli.format.tables import Json
from swarmd.client.planned import PlannedClient
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import one_line
lazy from swarmd.cli.commands.stack.deploy import deploy_files
lazy from swarmd.cli.plan.backup_client import BackupClient

#: If a service runs on more nodes than this, only the nodes whose task count changes are listed.
_MAX_NODES = 12


@command("whatif")
@repeated("--down", text="Assume that this node is down (NODE)")
@switch("--any-down", text="Show for each host what its failure would stop and lose")
@repeated("--drain", text="Assume that this node is drained (NODE)")
@repeated("--add", text="Assume more nodes like this one (NODE or NODE=COUNT)")
@repeated("--scale", text="Assume this number of replicas (SERVICE=REPLICAS)")
@repeated("--stack", text="Assume that this Compose file is deployed (STACK=FILE)")
@click.option("--backup", default="", help="Use this backup file instead of a running swarm")
@click.option("--passphrase-file", default="", help="Read the backup's passphrase from this file")
@switch("--json", text="Print as JSON")
def whatif(session: Session, args: list[str], /, **flags: Any) -> None:
    """Show where tasks would run after changes, without making them.

    The forecast uses the leader's real scheduler.  It assumes that tasks start and keep running.
    """
    del args
    change_query = {
        key: ",".join(flags[key]) for key in ("down", "drain", "add", "scale") if flags[key]
    }
    stacks = _parse_stacks(flags["stack"])
    if not (change_query or stacks or flags["any_down"]):
        raise InvalidArgumentError(
            "name a change: --down NODE, --any-down, --drain NODE, --add NODE, --scale SERVICE=N "
            "or --stack STACK=FILE"
        )
    client = _make_client(session, flags)
    for stack, files in stacks.items():
        # Without a daemon no registry can be asked, so unchanged images keep their digests.
        with contextlib.redirect_stdout(io.StringIO()):
            deploy_files(client, stack, files, "changed" if flags["backup"] else "always")
    forecast = (
        _fetch_failures(client, change_query) if flags["any_down"] else client.whatif(change_query)
    )
    if flags["json"]:
        click.echo(json.dumps(forecast, indent=4, ensure_ascii=False))
        return
    if change_query or stacks:
        click.echo(
            "\n".join(map(one_line, (*told(forecast["Services"]), *_describe_totals(forecast))))
        )
        for move in forecast.get("DataMoves", ()):
            if move["Phase"] == "done":
                route = f"from {move['Source']} to {move['Node']}"
                click.echo(one_line(f"The data of {move['Slot']} would move {route}."))
        for warning in forecast["Warnings"]:
            click.echo(one_line(f"Warning: {warning}"))
    if flags["any_down"]:
        heading = "\nIf a host failed after that:\n" if change_query or stacks else ""
        click.echo(heading + format_failures(forecast["Hosts"]), nl=False)


def _fetch_failures(client: PlannedClient, change_query: Mapping[str, str]) -> Json:
    """Fetch the forecast with all pages of its `Hosts`."""
    query = {**change_query, "any-down": "1"}
    forecast = client.whatif(query)
    while after := forecast.pop("Next"):
        page = client.whatif(query | {"after": after})
        forecast |= {"Hosts": forecast["Hosts"] + page["Hosts"], "Next": page["Next"]}
    return forecast


def _make_client(session: Session, flags: Mapping[str, Any]) -> PlannedClient:
    if flags["backup"]:
        return BackupClient(flags["backup"], flags["passphrase_file"])
    if flags["passphrase_file"]:
        raise InvalidArgumentError("--passphrase-file requires --backup")
    return PlannedClient(session.client.host)


def _parse_stacks(given: Sequence[str]) -> dict[str, list[str]]:
    """Return the files of each stack, in the order in which they are merged."""
    stacks: dict[str, list[str]] = {}
    for text in given:
        stack, _, file = text.partition("=")
        if not (stack and file):
            raise InvalidArgumentError(f"invalid --stack {text}: write STACK=FILE")
        stacks.setdefault(stack, []).append(file)
    return stacks


def _describe_totals(forecast: Json) -> Iterator[str]:
    if forecast["Services"]:
        moves = sum(service["Moves"] for service in forecast["Services"])
        waiting = sum(service["Waiting"] for service in forecast["Services"])
        yield from (
            "",
            f"Tasks that would move: {moves}. Tasks that would stay pending: {waiting}.",
        )
        if not forecast["IsExact"]:
            yield "So many tasks are updated that some may run on other nodes than shown."


def told(moves: Sequence[Json]) -> Iterator[str]:
    """Yield the forecast as human-readable lines, service by service."""
    if not moves:
        yield "Every task would stay where it is."
        return
    for move in moves:
        before = move["Before"]
        after = move["After"]
        places = _describe_places(before, after)
        count = f"{sum(before.values())} → {sum(after.values())} tasks"
        yield f"{move['Service']}: {count}{f' ({places})' if places else ''}"
        if move["Waiting"]:
            yield f"  {move['Waiting']} without a node: {move['Reason'] or 'no suitable node'}"


def _describe_places(before: Json, after: Json) -> str:
    names = sorted({**before, **after})
    shown_names = names
    if len(names) > _MAX_NODES:
        shown_names = [name for name in names if before.get(name) != after.get(name)][:_MAX_NODES]
    more = [f"nodes not shown: {len(names) - len(shown_names)}"] if shown_names != names else []
    return ", ".join([*(_describe_change(name, before, after) for name in shown_names), *more])


def _describe_change(name: str, before: Json, after: Json) -> str:
    old_count = before.get(name, 0)
    new_count = after.get(name, 0)
    return f"{name} {old_count}" if old_count == new_count else f"{name} {old_count} → {new_count}"
