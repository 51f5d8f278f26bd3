"""`swarmd service explain` and `swarmd task explain`: why something runs where it does, or nowhere."""

import json
from collections.abc import Iterator
from itertools import groupby

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.route import problems
from swarmd.cli.format.tables import Json, age, parse_time, short_id, table, utc_now
from swarmd.cli.format.tasks import last_lines_hint, tells_of_failure
from swarmd.client.http import quoted
from swarmd.lib.printable import one_line

#: The most names that are printed for a group of nodes with the same reasons.
_MAX_NAMES = 8
#: The most rows in the table of nodes and filters.
_MAX_ROWS = 20
#: The most nodes that are named in one row of that table.
_MAX_NAMES_PER_ROW = 3


@command("explain", "SERVICE", count=(1, 1))
@switch("--json", text="Print as JSON")
def explain(session: Session, args: list[str], /, **flags: bool) -> None:
    """Explain why a service does not run, and how to fix it."""
    explanation = session.client.get(f"/swarmd/services/{quoted(args[0])}/explain")
    if explanation.get("Routes"):
        explanation["RouteProblems"] = [
            *problems(session.client.get("/swarmd/routes", {"service": explanation["Service"]}))
        ]
    lines = told(explanation)
    _print(explanation, lines, is_json=flags["json"])


@command("explain", "TASK", count=(1, 1))
@switch("--json", text="Print as JSON")
def task(session: Session, args: list[str], /, **flags: bool) -> None:
    """Show why a task is on its node, and what happened in its slot.

    TASK is a name or an ID from `swarmd service ps`, such as web.3.
    """
    explanation = session.client.get(f"/swarmd/tasks/{quoted(args[0])}/explain")
    _print(explanation, task_lines(explanation, utc_now()), is_json=flags["json"])


def _print(explanation: Json, lines: Iterator[str], *, is_json: bool) -> None:
    if is_json:
        click.echo(json.dumps(explanation, indent=4, ensure_ascii=False))
    else:
        click.echo("\n".join(map(one_line, lines)))


def task_lines(found: Json, now: float) -> Iterator[str]:
    """Yield the lines that `swarmd task explain` prints.  `found` is the API's explanation."""
    where = f" on {found['Hostname']}" if found["Hostname"] else ""
    yield f"{found['Name']} ({short_id(found['ID'])}): {found['State']}{where}."
    if found["Placement"]:
        yield from ("", "Why this node:", *(f"  {reason}" for reason in found["Placement"]))
    yield from _describe_obstacles(found)
    yield from ("", "History of its slot:")
    ages = [age(event["Time"], now) for event in found["Events"]]
    width = max(map(len, ages))
    for when, event in zip(ages, found["Events"], strict=True):
        yield f"  {when:{width}}  {short_id(event['Task'])}  {event['Text']}"
    if failed_task_ids := [event["Task"] for event in found["Events"] if tells_of_failure(event)]:
        yield from (
            "",
            last_lines_hint(found["ID"] if found["ID"] in failed_task_ids else failed_task_ids[-1]),
        )


def told(found: Json, now: float = 0) -> Iterator[str]:
    """Yield the lines that `swarmd service explain` prints.

    `found` is the API's explanation of the service.  `now` is the time from which the ages of
    failures are counted, or 0 for the present.
    """
    name = found["Service"]
    wanted = found["Wanted"]
    running = found["Running"]
    waiting = found["Waiting"]
    yield from _summarize(found)
    if found.get("Cause"):
        yield f"Main cause: {found['Cause']}"
    yield from _describe_obstacles(found)
    yield from _describe_failures(found, now or utc_now())
    if found["Failures"] or (found.get("Cause") and running < wanted and not waiting):
        yield from ("", f"Its output: swarmd service logs {name}")
        crashes = [failure for failure in found["Failures"] if failure.get("Task")]
        if crashes:
            last_crash = max(crashes, key=lambda failure: parse_time(failure["Time"]))
            yield last_lines_hint(last_crash["Task"])
    elif running < wanted and not waiting and not found["Update"]:
        yield from ("", f"The state of the other tasks: swarmd service ps {name}")
    if found.get("Warnings"):
        yield from ("", "Warnings of the engine:", *(f"  {line}" for line in found["Warnings"]))
    if found.get("Data"):
        yield from ("", "Its data:", *(f"  {line}" for line in found["Data"]))
    if found.get("RouteProblems"):
        yield from ("", "Its routes:", *(f"  {line}" for line in found["RouteProblems"]))


def _describe_failures(explanation: Json, now: float) -> Iterator[str]:
    earlier = "replaced versions" if explanation.get("Completed") is None else "earlier runs"
    for is_replaced, failures in groupby(
        explanation["Failures"], lambda failure: failure.get("IsReplaced")
    ):
        yield from ("", f"Failures of {earlier}:" if is_replaced else "Recent failures:")
        for failure in failures:
            times = "once" if failure["Count"] == 1 else f"{failure['Count']} times, last"
            when = f" {age(failure['Time'], now).lower()}" if "Time" in failure else ""
            where = f" on {failure['Hostname']}" if failure["Hostname"] else ""
            yield f"  {times}{where}{when}: {failure['Text']}"


def _describe_obstacles(explanation: Json) -> Iterator[str]:
    refusals = [refusal for node in explanation["Nodes"] for refusal in node["Refusals"]]
    if refusals and all(refusal.get("Gaps") for refusal in refusals):
        yield from ("", "Why each node cannot run a task:")
        yield from (f"  {line}".rstrip() for line in _gap_table(explanation["Nodes"]))
    elif explanation["Nodes"]:
        yield from ("", "Why each node cannot run a task:")
        for reasons, nodes in _group_by_reasons(explanation["Nodes"]):
            more = f" and {len(nodes) - _MAX_NAMES} more" if len(nodes) > _MAX_NAMES else ""
            yield f"  {', '.join(nodes[:_MAX_NAMES])}{more}"
            yield from (
                f"    {reason}"
                for reason in reasons or ("no obstacle: the task is about to be assigned",)
            )
    if explanation.get("Changes"):
        yield from ("", "Any one of these changes would place a task, cheapest first:")
        yield from (f"  {change}" for change in explanation["Changes"])
    if explanation["Remedy"]:
        yield ""
        if " --label-" in explanation["Remedy"]:
            yield "If the constraint is right, and a node's labels are wrong:"
        yield f"Try: {explanation['Remedy']}"


def _gap_table(nodes: list[Json]) -> Iterator[str]:
    """Yield a table of what a task needs and what each node has instead.

    A *gap* is one unmet requirement of a scheduler filter.  Each requirement gets a column, and
    nodes with the same gaps share a row.
    """
    gaps_per_node = [
        {
            (gap["Filter"], gap["Need"]): gap["Have"]
            for refusal in node["Refusals"]
            for gap in refusal["Gaps"]
        }
        for node in nodes
    ]
    columns = list(dict.fromkeys(column for gaps in gaps_per_node for column in gaps))
    groups: dict[tuple[str, ...], list[str]] = {}
    for node, gaps in zip(nodes, gaps_per_node, strict=True):
        cells = tuple(gaps.get(column, "ok") for column in columns)
        groups.setdefault(cells, []).append(node["Hostname"])
    # Each column is a pair of a filter's name and what it needs, which gives two rows of headings.
    rows = list(zip(("", "a task needs"), *columns, strict=True))
    for cells, names in list(groups.items())[:_MAX_ROWS]:
        more = (
            f" and {len(names) - _MAX_NAMES_PER_ROW} more"
            if len(names) > _MAX_NAMES_PER_ROW
            else ""
        )
        rows.append((", ".join(names[:_MAX_NAMES_PER_ROW]) + more, *cells))
    yield from table([list(map(one_line, row)) for row in rows]).splitlines()
    if len(groups) > _MAX_ROWS:
        yield "To see the other nodes, use --json."


def _describe_counts(explanation: Json) -> Iterator[str]:
    name = explanation["Service"]
    running = explanation["Running"]
    waiting = explanation["Waiting"]
    rest = f"; {waiting} {'waits' if waiting == 1 else 'wait'} for a node" if waiting else ""
    if (completed := explanation.get("Completed")) is None:
        yield f"{name}: {running} of {explanation['Wanted']} tasks run{rest}."
    elif explanation.get("IsOneShot"):
        yield f"{name}: tasks of this one-shot service: {completed} completed, {running} running{rest}."
        if not explanation["Wanted"]:
            yield f"To run it again: swarmd service update --force {name}"
    else:
        yield f"{name}: tasks of this job: {completed} completed, {running} running{rest}."
        if due := explanation.get("NextRun"):
            condition = ", if this run has ended" if explanation["IsNextRunBlocked"] else ""
            yield f"The next run starts at {due}{condition}."
        if not explanation["Wanted"]:
            yield f"To run it now: swarmd service run {name}"


def _summarize(explanation: Json) -> Iterator[str]:
    yield from _describe_counts(explanation)
    if autoscaling := explanation.get("Autoscaling"):
        why = f" because {autoscaling['Why']}" if autoscaling["Why"] else ""
        yield f"Autoscaled to {autoscaling['Replicas']}{why}."
        yield f"Limits: {autoscaling['Min']} to {autoscaling['Max']}. Declared replicas: {autoscaling['Declared']}."
        if autoscaling["Problem"]:
            yield f"It is not scaled down while a metric is missing: {autoscaling['Problem']}."
        if autoscaling.get("Bound"):
            yield f"It needs more replicas, but {autoscaling['Bound']}."
    if explanation.get("Quota"):
        yield f"Quota: {explanation['Quota']}."
    if explanation["Update"]:
        yield f"Its update has stopped: {explanation['Update']}."
    if explanation.get("Canary"):
        yield f"Its canary: {explanation['Canary'].removeprefix('canary ')}."
    if cause := explanation.get("RollbackCause"):
        yield f"Its last update was rolled back, because {cause}."
    elif explanation.get("IsRolledBack"):
        yield "Its last update was rolled back."


def _group_by_reasons(nodes: list[Json]) -> Iterator[tuple[tuple[str, ...], list[str]]]:
    """Yield each distinct list of refusals with the names of the nodes that have it."""
    groups: dict[tuple[str, ...], list[str]] = {}
    for node in nodes:
        reasons = tuple(refusal["Text"] for refusal in node["Refusals"])
        groups.setdefault(reasons, []).append(node["Hostname"])
    yield from groups.items()
