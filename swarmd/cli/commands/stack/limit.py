"""`swarmd stack limit`: shows and changes the quotas of stacks.

A quota bounds the CPUs, memory and tasks of a stack.  "Booked" is the amount that the stack's
services currently count against the quota.  In the API, 0 means that there is no bound.
"""

import json
from collections.abc import Callable, Iterator

import click

from swarmd.cli.command import Parsed, Session, command, switch
from swarmd.cli.commands.stack.manage import valid_name
from swarmd.cli.flags import parse
from swarmd.cli.format.tables import Json, table
from swarmd.client.http import path
from swarmd.errors import InvalidArgumentError
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line

_NONE = "none"
#: The API's field for each flag.
_FIELDS = {
    "cpus": "NanoCPUs",
    "memory": "MemoryBytes",
    "tasks": "Tasks",
    "default_cpus": "DefaultNanoCPUs",
    "default_memory": "DefaultMemoryBytes",
}
#: For each field of the API, its display name and the function that formats a value.
_RESOURCES: dict[str, tuple[str, Callable[[int], str]]] = {
    "NanoCPUs": ("cpus", lambda nano: f"{nano / 1e9:.12g}"),
    "MemoryBytes": ("memory", size_text),
    "Tasks": ("tasks", str),
}


def _amount(name: str, read: Callable[[str], int]) -> Parsed:
    """Return a flag type that parses a positive amount with `read`, and "none" as 0."""

    def amount(text: str) -> int:
        if text == _NONE:
            return 0
        if (value := read(text)) <= 0:
            raise InvalidArgumentError(f'give an amount above 0, or "{_NONE}" to remove it')
        return value

    return Parsed(name, amount)


_CPUS = _amount("decimal", parse.nano_cpus)
_MEMORY = _amount("bytes", parse.memory)


@command("limit", "[STACK]", count=(0, 1))
@click.option("--cpus", type=_CPUS, help="CPUs for all tasks of the stack")
@click.option("--memory", type=_MEMORY, help="Memory for all tasks of the stack")
@click.option("--tasks", type=_amount("int", parse.integer), help="Number of tasks of the stack")
@click.option("--default-cpus", type=_CPUS, help="CPU limit for a service that sets none")
@click.option("--default-memory", type=_MEMORY, help="Memory limit for a service that sets none")
@switch("--rm", text="Remove the whole quota")
@switch("--json", "is_json", text="Print as JSON")
def limit(
    session: Session, args: list[str], *, rm: bool, is_json: bool, **amounts: int | None
) -> None:
    """Show or change the quota of a stack.

    A flag changes only its own value, and "none" removes that.  Without a stack, list all quotas.
    All stacks that match a pattern such as 'pr-*' share its quota.
    """
    body = {_FIELDS[flag]: value for flag, value in amounts.items() if value is not None}
    if rm and body:
        raise InvalidArgumentError(f'--rm removes all values: to remove one, set it to "{_NONE}"')
    body = dict.fromkeys(_FIELDS.values(), 0) if rm else body
    if not args:
        if body:
            raise InvalidArgumentError("name the stack whose quota is to change")
        quotas = session.client.list("/swarmd/quotas")
        click.echo(json.dumps(quotas, indent=4) if is_json else _format_quotas(quotas))
        return
    quota_path = path("swarmd", "stacks", valid_name(args[0]), "quota")
    if body:
        session.client.post(quota_path, body)
    report = session.client.get(quota_path)
    click.echo(json.dumps(report, indent=4) if is_json else _format_quota(report))
    for note in _list_notes(report):
        click.echo(one_line(note), err=True)


def _format_quota(report: Json) -> str:
    rows = [("RESOURCE", "BOOKED", "QUOTA", "DEFAULT LIMIT")]
    for field, (name, format_amount) in _RESOURCES.items():
        bound = report["Quota"][field]
        default = report["Quota"].get(f"Default{field}")
        row = (format_amount(bound) if bound else _NONE, format_amount(default) if default else "-")
        rows.append((name, format_amount(report["Booked"][field]), *row))
    return table(rows).rstrip()


def _format_quotas(quotas: list[Json]) -> str:
    rows = [["NAME", *(name.upper() for name, _ in _RESOURCES.values())]]
    for quota in quotas:
        cells = [one_line(quota["Stack"])]
        for field, (_, format_amount) in _RESOURCES.items():
            bound = quota["Quota"][field]
            cells.append(
                f"{format_amount(quota['Booked'][field])}/{format_amount(bound) if bound else '-'}"
            )
        rows.append(cells)
    return table(rows).rstrip()


def _list_notes(report: Json) -> Iterator[str]:
    stack = report["Stack"]
    quota = report["Quota"]
    if stack.endswith("*"):
        yield f"All stacks that match {stack} share this quota."
    elif not report["Services"]:
        yield f"Stack {stack} has no services."
    exceeded_resources = [
        name
        for field, (name, _) in _RESOURCES.items()
        if 0 < quota[field] < report["Booked"][field]
    ]
    if exceeded_resources:
        yield (
            f"Stack {stack} is over its quota of {' and '.join(exceeded_resources)}. "
            "Its tasks keep running, but it cannot grow."
        )
    if names := ", ".join(report["Unlimited"]):
        yield (
            f"These services have no CPU or memory limit, so they can use more than they book: {names}. "
            "To set one: swarmd service update --limit-cpu … --limit-memory … SERVICE"
        )
