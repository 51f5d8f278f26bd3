"""`swarmd stack`: lists and removes stacks."""

from collections.abc import Container, Sequence

import click

from swarmd.cli.command import (
    FORMAT_HELP,
    Parsed,
    Session,
    SeveralError,
    command,
    repeated,
    switch,
)
from swarmd.cli.format.listing import filter_value, listed, parsed_filters
from swarmd.cli.format.tables import natural_key, utc_now
from swarmd.client.http import Client, filters, path
from swarmd.client.nodes import list_down_nodes
from swarmd.client.polling import poll, retry
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.names import NAMESPACE_LABEL
lazy from swarmd.cli.commands.service.manage import listed_services, service_list
lazy from swarmd.cli.commands.stack.messages import PRINTED
lazy from swarmd.cli.format.progress import RUNNING, STATES
lazy from swarmd.cli.format.tasks import Names, print_tasks
lazy from swarmd.client.expiries import fetch_expiries, format_expiry
lazy from swarmd.deploy.messages import Messages
lazy from swarmd.deploy.remove import name_of, remove_all
lazy from swarmd.deploy.revision import DeploymentClient

_POLL_INTERVAL_S = 0.2
_HEADINGS = {"Name": "NAME", "Services": "SERVICES", "Expires": "EXPIRES"}


@command("ls")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ls(session: Session, args: list[str], *, format_: str) -> None:
    """List stacks."""
    del args
    counts: dict[str, int] = {}
    for service in session.client.list("/services", filters({"label": [NAMESPACE_LABEL]})):
        name = service["Spec"]["Labels"][NAMESPACE_LABEL]
        counts[name] = counts.get(name, 0) + 1
    expiries = fetch_expiries(session.client)
    counts = dict.fromkeys(expiries, 0) | counts
    rows = [
        {"Name": name, "Services": str(counts[name])} for name in sorted(counts, key=natural_key)
    ]
    default = "{{.Name}}\t{{.Services}}"
    if expiries or ".Expires" in format_:  # otherwise the output is Docker's
        default += "\t{{.Expires}}"
        rows = [{**row, "Expires": format_expiry(expiries.get(row["Name"]))} for row in rows]
    text = listed(rows, _HEADINGS, format_=format_, default=default, is_quiet=False)
    click.echo(text, nl=False)


@command("services", "STACK", count=(1, 1))
@switch("-q", "--quiet", text="Only display IDs")
@repeated("-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def services(
    session: Session, args: list[str], *, quiet: bool, filter_: Sequence[str], format_: str
) -> None:
    """List the services in the stack."""
    stack = valid_name(args[0])
    stack_services = listed_services(
        session.client, _build_stack_filters(stack, filter_), is_quiet=quiet
    )
    if not stack_services:
        click.echo(f"Nothing found in stack: {stack}", err=True)
        return
    click.echo(service_list(stack_services, format_=format_, is_quiet=quiet), nl=False)


@command("ps", "STACK", count=(1, 1))
@switch("--no-trunc", text="Do not truncate output")
@switch("--no-resolve", text="Do not map IDs to Names")
@switch("-q", "--quiet", text="Only display task IDs")
@repeated("-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ps(session: Session, args: list[str], *, filter_: Sequence[str], **shape: bool | str) -> None:
    """List the tasks in the stack."""
    stack = valid_name(args[0])
    tasks = session.client.list("/tasks", filters(_build_stack_filters(stack, filter_)))
    if not tasks:
        raise PreconditionError(f"nothing found in stack: {stack}")
    print_tasks(
        tasks,
        Names(session.client, is_resolving=not shape["no_resolve"]),
        utc_now(),
        format_=str(shape["format_"]),
        is_quiet=bool(shape["quiet"]),
        is_truncating=not shape["no_trunc"],
    )


@command("rm", "STACK [STACK...]", count=(1, None))
@switch("-d", "--detach", default=True, text="Do not wait for stack removal (default true)")
@switch("--purge", text="Delete the stack's revisions too, so that it cannot be rolled back")
def rm(session: Session, args: list[str], *, detach: bool, purge: bool) -> None:
    """Remove one or more stacks."""
    remove_stacks(session, args, detach=detach, purge=purge)


def remove_stacks(
    session: Session,
    args: list[str],
    *,
    detach: bool,
    purge: bool,
    kept: Container[tuple[str, str]] = (),
    messages: Messages | None = None,
) -> None:
    """Do what `stack rm` does.  The objects in `kept`, each a kind and a name, stay."""
    client = DeploymentClient(session.client.host)
    problems: list[str] = []
    for stack in map(valid_name, args):
        objects_by_kind = {
            kind: client.list(f"/{kind}s", filters(_build_stack_filters(stack))) for kind in _KINDS
        }
        staying_service_ids = {
            item["ID"] for item in objects_by_kind["service"] if ("service", name_of(item)) in kept
        }
        removals_by_kind = {
            kind: [item for item in items if (kind, name_of(item)) not in kept]
            for kind, items in objects_by_kind.items()
        }
        if not purge and not any(removals_by_kind.values()):
            click.echo(f"Nothing found in stack: {stack}", err=True)
            continue
        failures = [
            remove_all(client, kind, objects, messages or PRINTED)
            for kind, objects in removals_by_kind.items()
        ]
        if any(failures):
            problems.append(f"failed to remove some resources from stack: {stack}")
            continue
        if purge:
            client.delete(path("swarmd", "stacks", stack, "revisions"))
        if not detach:
            _wait_for_tasks(client, stack, staying_service_ids)
    if problems:
        raise SeveralError(problems)


def valid_name(name: str) -> str:
    """Return `name` if it is a valid stack name.

    Raises:
        InvalidArgumentError: it has nothing but blanks and quotes.
    """
    if not name.strip("\"' \t\r\n"):
        raise InvalidArgumentError(f'invalid stack name: "{name}"')
    return name


def _build_stack_filters(stack: str, given: Sequence[str] = ()) -> dict[str, list[str]]:
    stack_filters = parsed_filters(given)
    stack_filters.setdefault("label", []).append(f"{NAMESPACE_LABEL}={stack}")
    return stack_filters


#: The kinds in the order of their removal.  Networks come last, because services use them.
_KINDS = ("service", "secret", "config", "network")


def _wait_for_tasks(client: Client, stack: str, staying: Container[str]) -> None:
    """Wait until the stack's tasks have ended, except on nodes that are down and cannot report it.

    `staying` has the ids of the services that were not removed.
    """
    query = filters(_build_stack_filters(stack))
    advice = f"Stack {stack} is removed, but its tasks may still run."
    for tasks in poll(
        lambda: client.list("/tasks", query), interval_s=_POLL_INTERVAL_S, advice=advice
    ):
        busy_node_ids = {
            task.get("NodeID", "")
            for task in tasks
            if STATES.get(task["Status"]["State"], 99) <= RUNNING
            and task.get("ServiceID") not in staying
        }
        down_nodes = retry(lambda: list_down_nodes(client), advice=advice) if busy_node_ids else {}
        if busy_node_ids <= down_nodes.keys():
            for name in sorted(down_nodes[node_id] for node_id in busy_node_ids):
                text = f"Node {name} is down. Its tasks of {stack} stop when it returns."
                click.echo(one_line(text), err=True)
            return
