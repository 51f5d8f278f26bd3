"""`swarmd status`: prints what is wrong in the swarm now, and what changed last, on one screen.

An *incident* is a problem that no other problem has caused; the others are listed as its effects.
An *old copy* is a volume that a move or restore has left behind.  "Unsaved" data has no backup.
"""

import os
import sys
from collections.abc import Iterator, Sequence

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.history import events_table
from swarmd.cli.commands.swarms.overview import show_all_swarms
from swarmd.cli.format.problems import describe_incident
from swarmd.cli.format.tables import Json, age, json_text, utc_now
from swarmd.client.http import Client
from swarmd.client.operations import OPERATIONS
from swarmd.lib.advice import NextStep, decode_advice, format_step
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.model.node_names import choose_reference

_MAX_INCIDENTS = 8
_MAX_CHANGES = 6
_MAX_UNSAVED = 5
_MAX_OLD_COPIES = 5
_NO_QUORUM = "quorum"
_STATE_DISK = "state-disk/"


@command("status")
@switch("-a", "--all", "everything", text="Show all problems, however many")
@switch("--all-swarms", text="Show the problems of each swarm of `swarmd remote ls`")
@switch("--json", text="Print the problems as JSON")
def status(
    session: Session, _args: list[str], *, everything: bool, json: bool, all_swarms: bool = False
) -> None:
    """Show what is wrong now, and what changed last.

    Exits with 1 if a problem is critical, or if a swarm cannot be asked.
    """
    if all_swarms:
        raise click.exceptions.Exit(show_all_swarms(is_whole=everything, is_json=json))
    client = session.client
    problems = client.list("/swarmd/problems")
    if json:
        click.echo(json_text(problems, indent=4))
    elif any(
        problem["Key"] == _NO_QUORUM for problem in problems
    ):  # The other facts need a leader.
        _print_problems(problems, is_whole=True)
    else:
        nodes = client.list("/nodes")
        services = client.list("/services", {"status": "true"})
        operations = _fetch_unsaved(client)
        click.echo(_format_counts(nodes, services, operations.get("Silent") or ()))
        _print_problems(problems, is_whole=everything)
        if full_node_ids := _list_full_nodes(problems):
            volumes = client.get("/swarmd/volumes", {"sizes": "1"})["Volumes"]
            names = {node["ID"]: node.get("Description", {}).get("Hostname", "") for node in nodes}
            for node_id in sorted(full_node_ids):
                node_volumes = [volume for volume in volumes if volume["NodeID"] == node_id]
                reference = choose_reference(node_id, names)
                for line in _describe_old_copies(node_volumes, reference, is_whole=everything):
                    click.echo(line)
        for hint in filter(None, (_describe_unsaved(operations, ""), *_describe_pins(operations))):
            click.echo(f"\n{hint}")
        query = {"kind": "service,node,swarm", "limit": str(_MAX_CHANGES), "skip-routine": "1"}
        if events := client.get("/swarmd/history", query)["Events"]:
            click.echo(f"\nLast changes (more: swarmd history)\n{events_table(events)}")
    if any(problem["Severity"] == "critical" for problem in problems):
        raise click.exceptions.Exit(1)


def _print_problems(problems: Sequence[Json], *, is_whole: bool) -> None:
    lines = problem_lines(problems, utc_now(), is_whole=is_whole)
    click.echo("\n".join(lines), color=sys.stdout.isatty() and not os.environ.get("NO_COLOR"))


def _list_full_nodes(problems: Sequence[Json]) -> set[str]:
    """Return the nodes with a full disk, on which the user may be advised to remove old copies.

    If any disk has another problem, such as a failing file system, return no nodes, because an old
    copy may then be the last good copy of the data.  The disk with swarmd's own state does not
    count, because it may have no volumes.
    """
    disk_problems = [
        problem
        for problem in problems
        if problem["Kind"] == "disk" and not problem["Key"].startswith(_STATE_DISK)
    ]
    if all(problem.get("IsFull") for problem in disk_problems):
        return {problem["NodeID"] for problem in disk_problems if not _can_grow(problem)}
    return set()


def _can_grow(problem: Json) -> bool:
    """Whether the full disk is a pool of mirrored volumes that can be enlarged instead of cleared."""
    return str(problem.get("Command")).startswith("swarmd volume pool grow ")


def _describe_old_copies(volumes: Sequence[Json], node: str, *, is_whole: bool) -> Iterator[str]:
    """Yield lines on the old copies among one node's volumes, the largest first."""
    copies = [volume for volume in volumes if volume["State"] == "old copy"]
    if not copies:
        return
    copies.sort(key=lambda copy: (-(copy["SizeBytes"] or 0), copy["Name"]))
    yield f"\nOld copies on {one_line(copies[0]['Hostname'])}:"
    shown_copies = copies if is_whole else copies[:_MAX_OLD_COPIES]
    for copy in shown_copies:
        size = "not measured" if copy["SizeBytes"] is None else size_text(copy["SizeBytes"])
        since = f", left {age(copy['OldSince'], utc_now()).lower()}" if copy.get("OldSince") else ""
        yield f"{'':10}{one_line(copy['Name'])}: {size}{since}"
    if not is_whole and copies[_MAX_OLD_COPIES:]:
        yield f"{'':10}and {len(copies) - _MAX_OLD_COPIES} more"
    removal = NextStep(
        "remove them",
        ("swarmd", "volume", "rm", "--old-copies", "--all-projects", "--node", node),
        "no slot can return to them",
        needs_administrator=True,
    )
    yield from (f"{'':10}{line}" for line in format_step(removal))


def describe_missing_backups(client: Client, stack: str = "") -> str:
    """Describe the data without a backup, in one stack or all, or return "" if there is none."""
    operations = _fetch_unsaved(client)
    lines = (_describe_unsaved(operations, stack), *_describe_earlier_backups(operations, stack))
    return "\n".join(filter(None, lines))


def _fetch_unsaved(client: Client) -> Json:
    return client.get(OPERATIONS, {"unsaved": "1"})


def _describe_earlier_backups(operations: Json, stack: str) -> list[str]:
    """Describe each backup that is older than its replica's volumes, as after `down --volumes`."""
    lines = []
    for backup in operations.get("EarlierBackups", ()):
        if stack in ("", backup["Stack"]) and (advice := decode_advice(backup)):
            when = age(backup["Time"], utc_now()).lower()
            cause = f"The last backup of {backup['Slot']} was made {when}, {advice.cause}"
            lines.append(one_line(str(advice._replace(cause=cause))))
    return lines[:_MAX_UNSAVED]


def _describe_unsaved(operations: Json, stack: str) -> str:
    unsaved = [entry for entry in operations.get("Unsaved", ()) if stack in ("", entry["Stack"])]
    names = [name for entry in unsaved for name in entry.get("Writers") or [entry["Service"]]]
    if not names:
        return ""
    more = f" and {len(names) - _MAX_UNSAVED} more" if len(names) > _MAX_UNSAVED else ""
    advice = "See swarmd volume backup --help."
    protectable = (
        entry for entry in unsaved if entry.get("IsProject") or entry.get("IsProtectable")
    )
    if subjects := {entry["Stack"] or entry["Service"] for entry in protectable}:
        name = subjects.pop() if len(subjects) == 1 else "NAME"
        location = "" if operations["HasRepository"] else " --backup-to LOCATION"
        advice = f"To protect it: swarmd protect {name}{location}"
    return one_line(f"The data of {', '.join(names[:_MAX_UNSAVED])}{more} has no backup. {advice}")


def _describe_pins(operations: Json) -> Iterator[str]:
    """Yield a paragraph for each protected service to which a constraint denies a mirror."""
    for advice in filter(None, map(decode_advice, operations.get("Pinned", ()))):
        steps = (f"  {line}" for step in advice.steps for line in format_step(step))
        yield "\n".join((f"{one_line(advice.cause)}.", *steps))


def _format_counts(
    nodes: Sequence[Json], services: Sequence[Json], silent_ids: Sequence[str]
) -> str:
    ready_ids = {node["ID"] for node in nodes if node["Status"]["State"] == "ready"}
    ready = f"{len(ready_ids)} of {len(nodes)}"
    if silent := ready_ids.intersection(silent_ids):
        ready += f" ({len(silent)} not answering)"
    running = sum(service["ServiceStatus"]["RunningTasks"] for service in services)
    return f"Nodes ready: {ready}   Services: {len(services)}   Tasks running: {running}"


def problem_lines(problems: Sequence[Json], now: float, *, is_whole: bool) -> Iterator[str]:
    """Yield a paragraph for each incident, which is a problem that no other one has caused."""
    incidents = [problem for problem in problems if not problem["Follows"]]
    if not incidents:
        yield f"\n{click.style('Nothing is wrong.', fg='green')}"
    shown = incidents if is_whole else incidents[:_MAX_INCIDENTS]
    for problem in shown:
        effects = [effect for effect in problems if effect["Follows"] == problem["Key"]]
        yield from describe_incident(problem, effects, now, is_whole=is_whole)
    if more := len(incidents) - len(shown):
        yield f"\n{more} more: swarmd status --all"
