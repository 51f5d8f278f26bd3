"""`swarmd history`: who changed what, what the leader decided and why, and the cluster as it was."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import click

from swarmd.cli.command import Session, command, repeated, switch
from swarmd.cli.flags import parse
from swarmd.cli.format.tables import Json, natural_key, parse_time, table
from swarmd.cli.format.tasks import last_lines_hint, tells_of_failure
from swarmd.cli.plan.differences import HIDDEN_VALUES_HINT, describe_change, has_hidden_values
from swarmd.cli.plan.dry_run import show_values_flag
from swarmd.client.http import Client, ask_for_values
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import one_line
from swarmd.model.names import shorten_built_images

#: The most events that one request fetches.
_PAGE_SIZE = 1_000
_HEADING = ("TIME", "BY", "OBJECT", "EVENT")
#: A principal is whoever caused an event.  This maps swarmd's internal ones to their shown names.
_PRINCIPALS = {
    "control": "leader",
    "membership": "leader",
    "volume operations": "leader",
    "dispatcher": "-",
}
#: The tables of `--at`.  For each list in the response, this maps the headings to the fields.
_TABLES = {
    "Nodes": {"NODE": "Name", "STATUS": "State", "AVAILABILITY": "Availability", "ROLE": "Role"},
    "Services": {
        "SERVICE": "Name",
        "MODE": "Mode",
        "RUNNING": "Running",
        "REPLICAS": "Replicas",
        "IMAGE": "Image",
        "UPDATE": "Update",
    },
    "Tasks": {
        "TASK": "Name",
        "NODE": "Hostname",
        "DESIRED STATE": "DesiredState",
        "STATE": "State",
        "ERROR": "Error",
    },
    "Networks": {"NETWORK": "Name", "DRIVER": "Driver"},
    "Secrets": {"SECRET": "Name", "REVISION": "Revision"},
    "Configs": {"CONFIG": "Name", "REVISION": "Revision"},
}


@command("history", "[OBJECT]", count=(0, 1))
@click.option("--since", default="", help=f"Show events since a time, {parse.MOMENTS}")
@click.option("--until", default="", help="Show events until a time")
@click.option("--at", default="", help="Show the swarm as it was at a time, instead of events")
@click.option("--node", default="", help="Show only this node and the tasks on it")
@repeated("--kind", text="Show only this kind: service, task, node, network, secret, config, swarm")
@click.option("-n", "--tail", default="100", help='Number of events, or "all" (default 100)')
@switch("--json", text="Print as JSON")
@show_values_flag
def history(session: Session, args: list[str], /, **flags: Any) -> None:
    """Show who changed what, what the leader decided, and why.

    OBJECT is the name or ID of a service, task, stack, node, network, secret or config, even a
    removed one.  Times are local.
    """
    if flags["at"] and (flags["since"] or flags["until"]):
        raise InvalidArgumentError("--at cannot be combined with --since or --until")
    query = {"object": "".join(args), "node": flags["node"], "kind": ",".join(flags["kind"])}
    query |= {key: parse.moment(key, flags[key]) for key in ("since", "until", "at")}
    query = {key: value for key, value in query.items() if value}
    query |= ask_for_values(flags["show_values"])
    if flags["at"]:
        answer = session.client.get("/swarmd/history/state", query)
        text = state_text(answer)
    else:
        answer = _fetch_events(session.client, query, _parse_tail(flags["tail"]))
        text = events_text(answer)
    click.echo(json.dumps(answer, indent=4, ensure_ascii=False) if flags["json"] else text)


def _parse_tail(text: str) -> float:
    if text == "all":
        return float("inf")
    if not text.isdecimal() or not float(text):
        raise InvalidArgumentError(f'invalid --tail {text}: use a positive number or "all"')
    return float(text)


def _fetch_events(client: Client, query: Mapping[str, str], count: float) -> Json:
    """Fetch pages backwards until there are `count` events or no more."""
    events: list[Json] = []
    while True:
        limit = str(int(min(_PAGE_SIZE, count - len(events))))
        before = {"before": str(events[0]["Number"])} if events else {}
        page = client.get("/swarmd/history", {**query, **before, "limit": limit})
        events = [*page["Events"], *events]
        if not page["HasMore"] or len(events) >= count:
            return {**page, "Events": events}


def events_text(found: Json) -> str:
    """Format the events as a table, each followed by its changed fields."""
    if not found["Events"]:
        return f"No matching events. The history begins at {_local_time(found['Since'])}."
    rows = [row for event in found["Events"] for row in _format_rows(event)]
    text = _format_table([_HEADING, *rows])
    if has_hidden_values(found["Events"]):
        text += f"\n\n{HIDDEN_VALUES_HINT}"
    failed = [
        event for event in found["Events"] if event["Kind"] == "task" and tells_of_failure(event)
    ]
    if failed:
        last = failed[-1]
        text += f"\n\n{one_line(last['Name'])} failed last. {last_lines_hint(last['ID'])}"
    if found["HasMore"]:
        return f"{text}\n\nThere are older events. To see them, use --tail all."
    if parse_time(found["TasksSince"]) > parse_time(found["Events"][0]["Time"]):
        return f"{text}\n\nEvents of tasks before {_local_time(found['TasksSince'])} were dropped."
    return text


def events_table(events: Sequence[Json]) -> str:
    """Format the events as a table with one row each, without their changed fields."""
    return _format_table([_HEADING, *(next(_format_rows(event)) for event in events)])


def name_principal(principal: str) -> str:
    """Shorten a local user's identity for display: `alice(uid=1000)@unix` becomes `alice`."""
    if not principal.endswith("@unix"):
        return principal
    name = re.sub(r"\(uid=\d+\)$", "", principal.removesuffix("@unix"))
    return re.sub(r"\buid=0$", "root", name) or "a local user"


def _format_rows(event: Json) -> Iterator[Sequence[str]]:
    why = f", because {event['Reason']['Text']}" if event["Reason"] else ""
    who = _PRINCIPALS.get(event["Principal"]) or name_principal(event["Principal"])
    if event["Kind"] == "node" and who.endswith(event["ID"]):
        who = "the node"
    yield _local_time(event["Time"]), who, f"{event['Kind']} {event['Name']}", event["Text"] + why
    for field in event["Fields"]:
        name = field["Field"]
        before = field["Before"]
        after = field["After"]
        if before is None:
            yield "", "", "", f"  + {name}: {after}"
        elif after is None:
            yield "", "", "", f"  - {name}: {before}"
        else:
            yield "", "", "", f"  ~ {name}: {describe_change(before, after)}"


def state_text(found: Json) -> str:
    """Format a past state as one table for each kind of object."""
    tables = []
    for kind, columns in _TABLES.items():
        rows = [
            ["-" if row[field] is None else str(row[field]) for field in columns.values()]
            for row in sorted(found[kind], key=lambda row: natural_key(row["Name"]))
        ]
        if rows:
            tables.append(_format_table([list(columns), *rows]))
    parts = [f"The swarm at {_local_time(found['At'])}:", *(tables or ["No matching objects."])]
    if not found["HasTasks"]:
        parts.append(
            f"Tasks are not shown: their history begins at {_local_time(found['TasksSince'])}."
        )
    return "\n\n".join(parts)


def _format_table(rows: Sequence[Sequence[str]]) -> str:
    cells = [[one_line(shorten_built_images(cell)) for cell in row] for row in rows]
    lines = table(cells).splitlines()
    return "\n".join(line.rstrip() for line in lines)


def _local_time(time: str) -> str:
    return f"{datetime.fromtimestamp(parse_time(time), UTC).astimezone():%Y-%m-%d %H:%M:%S}"
