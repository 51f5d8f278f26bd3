"""`swarmd node`: lists, inspects, updates and removes the swarm's nodes."""

import contextlib
import json
from collections.abc import Sequence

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
from swarmd.cli.flags.parse import key_values
from swarmd.cli.format.listing import Row, filter_value, listed, parsed_filters
from swarmd.cli.format.tables import Json, capitalized, natural_key, utc_now
from swarmd.cli.format.tasks import Names, print_tasks
from swarmd.cli.plan.dry_run import plannable
from swarmd.cli.remove import remove_each
from swarmd.client.http import ApiError, filters, path
from swarmd.client.nodes import fetch_node, update_node
from swarmd.client.operations import OPERATIONS
from swarmd.client.planned import PlannedClient
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.settings import STANDBY, wanted_managers
from swarmd.model.storage.data_labels import OLD_COPY
lazy from swarmd.cli.commands.volume import drain
lazy from swarmd.cli.format.go_types import node_value
lazy from swarmd.cli.format.objects import inspect_all
lazy from swarmd.cli.format.pretty import pretty_node
lazy from swarmd.daemon import systemd

#: If one call of `vacate` takes longer than this, the daemon is considered hung.
_VACATE_CALL_TIMEOUT_S = 60
_COLUMNS = (
    "{{.ID}} {{if .Self}}*{{else}} {{ end }}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}"
    "\t{{.ManagerStatus}}\t{{.EngineVersion}}"
)
_VERSION_COLUMNS = "\t{{.SwarmdVersion}}\t{{.FeatureLevel}}"
_HEADINGS = {
    "ID": "ID",
    "Self": "",
    "Hostname": "HOSTNAME",
    "Status": "STATUS",
    "Availability": "AVAILABILITY",
    "ManagerStatus": "MANAGER STATUS",
    "EngineVersion": "ENGINE VERSION",
    "TLSStatus": "TLS STATUS",
    "SwarmdVersion": "SWARMD VERSION",
    "FeatureLevel": "FEATURE LEVEL",
}
_RAW = {
    "node_id": "ID",
    "hostname": "Hostname",
    "status": "Status",
    "availability": "Availability",
    "manager_status": "ManagerStatus",
}


@command("ls")
@switch("-q", "--quiet", text="Only display IDs")
@repeated("-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
@switch("--versions", text="Add each node's swarmd version and feature level")
def ls(
    session: Session,
    args: list[str],
    *,
    quiet: bool,
    filter_: Sequence[str],
    format_: str,
    versions: bool,
) -> None:
    """List nodes in the swarm."""
    del args
    nodes = session.client.list("/nodes", filters(parsed_filters(filter_)))
    info = session.client.fetch_swarm_info() if nodes and not quiet else {}
    nodes.sort(key=lambda node: natural_key(node.get("Description", {}).get("Hostname", "")))
    rows = [node_row(node, info) for node in nodes]
    if versions:
        rows = _with_versions(session, rows)
    columns = _COLUMNS + _VERSION_COLUMNS if versions else _COLUMNS
    text = listed(rows, _HEADINGS, format_=format_, default=columns, is_quiet=quiet, raw=_RAW)
    click.echo(text, nl=False)


def _with_versions(session: Session, rows: Sequence[Row]) -> list[Row]:
    """Add the version columns.  They are empty for a node that has not described itself yet."""
    versions_by_node = session.client.get("/swarmd/versions")["Nodes"]
    rows_with_versions = ((row, versions_by_node.get(row["ID"], {})) for row in rows)
    return [
        {
            **row,
            "SwarmdVersion": versions.get("Version", ""),
            "FeatureLevel": str(versions.get("FeatureLevel", "")),
        }
        for row, versions in rows_with_versions
    ]


def node_row(node: Json, info: Json) -> Row:
    """Return a node's columns.  `info` is the `Swarm` part of /info."""
    description = node.get("Description", {})
    manager = node.get("ManagerStatus") or {}
    manager_status = "leader" if manager.get("Leader") else manager.get("Reachability", "")
    if not manager and _is_standby(node, info):
        manager_status = "standby"
    return {
        "ID": node["ID"],
        "Self": node["ID"] == info.get("NodeID"),
        "Hostname": description.get("Hostname", ""),
        "Status": capitalized(node.get("Status", {}).get("State", "")),
        "Availability": capitalized(node.get("Spec", {}).get("Availability", "")),
        "ManagerStatus": capitalized(manager_status),
        "EngineVersion": description.get("Engine", {}).get("EngineVersion", ""),
        "TLSStatus": _tls_status(description.get("TLSInfo"), info),
    }


def _is_standby(node: Json, info: Json) -> bool:
    """Whether the node is set to become a manager when one is lost."""
    swarm_labels = (info.get("Cluster") or {}).get("Spec", {}).get("Labels") or {}
    has_standby_label = (node.get("Spec", {}).get("Labels") or {}).get(STANDBY) == "yes"
    return has_standby_label and wanted_managers(swarm_labels) > 0


def _tls_status(node_tls: Json | None, info: Json) -> str:
    swarm_tls = (info.get("Cluster") or {}).get("TLSInfo")
    if not node_tls or not swarm_tls:
        return "Unknown"
    return "Ready" if node_tls == swarm_tls else "Needs Rotation"


@command("ps", "[NODE...]", count=(0, None))
@switch("--no-trunc", text="Do not truncate output")
@switch("--no-resolve", text="Do not map IDs to Names")
@switch("-q", "--quiet", text="Only display task IDs")
@repeated("-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output")
@click.option("--format", "format_", default="", help="Pretty-print tasks using a Go template")
def ps(session: Session, args: list[str], *, filter_: Sequence[str], **shape: bool | str) -> None:
    """List tasks running on one or more nodes, defaults to current node."""
    tasks: list[Json] = []
    problems: list[SwarmError] = []
    for reference in args or ["self"]:
        try:
            task_filters = parsed_filters(filter_)
            task_filters.setdefault("node", []).append(_resolve_node(session, reference)["ID"])
            tasks += session.client.list("/tasks", filters(task_filters))
        except SwarmError as error:
            problems.append(error)
    if tasks or not problems:
        names = Names(session.client, is_resolving=not shape["no_resolve"])
        print_tasks(
            tasks,
            names,
            utc_now(),
            format_=str(shape["format_"]),
            is_quiet=bool(shape["quiet"]),
            is_truncating=not shape["no_trunc"],
        )
    if problems:
        raise SeveralError(problems)


@command("inspect", "self|NODE [NODE...]", count=(1, None))
@click.option("-f", "--format", "format_", default="", help=FORMAT_HELP)
@switch("--pretty", text="Print the information in a human friendly format")
def inspect(session: Session, args: list[str], *, format_: str, pretty: bool) -> None:
    """Display detailed information on one or more nodes."""
    inspect_all(
        args,
        lambda reference: _resolve_node(session, reference),
        format_=format_,
        value_of=node_value,
        pretty=pretty_node if pretty else None,
    )


@plannable
@command("update", "NODE", count=(1, 1))
@click.option("--role", help='Role of the node ("worker", "manager")')
@click.option("--availability", help='Availability of the node ("active", "pause", "drain")')
@repeated("--label-add", text='Add or update a node label ("key=value")')
@repeated("--label-rm", text="Remove a node label if exists")
def update(
    session: Session,
    args: list[str],
    *,
    role: str | None,
    availability: str | None,
    label_add: Sequence[str],
    label_rm: Sequence[str],
) -> None:
    """Update a node."""

    def changed(node: Json) -> Json:
        labels = {**(node["Spec"].get("Labels") or {}), **key_values(label_add)}
        for key in label_rm:
            if key not in labels:
                raise InvalidArgumentError(f"key {key} doesn't exist in node's labels")
            del labels[key]
        spec = {**node["Spec"], "Labels": labels}
        if role is not None:
            spec["Role"] = role
        if availability is not None:
            spec["Availability"] = availability
        return spec

    # If a live node and a dead node have the same name, a harmless change goes to the live node.  A
    # change that takes something away must not guess which node is meant.
    takes_away = (
        role not in (None, "manager")
        or availability not in (None, "active")
        or bool(label_rm)
        or any(label.startswith(OLD_COPY) for label in label_add)
    )
    node = update_node(session.client, args[0], changed, prefers_living=not takes_away)
    if availability == "drain" and not isinstance(session.client, PlannedClient):
        _report_on_data(session, node["ID"], args[0])
    click.echo(args[0])


def _report_on_data(session: Session, node_id: str, name: str) -> None:
    """Say what becomes of the data on a node that was just drained.  Docker reports no such data."""
    homes = (session.client.find(OPERATIONS) or {}).get("Homes", ())
    if not any(home["NodeID"] == node_id for home in homes):
        return
    moves, staying = drain.forecast_drain(session.client, node_id)
    if moves:
        note = f"The data of {', '.join(moves)} is moving off {name}: see `swarmd volume ps`."
        click.echo(one_line(note), err=True)
    drain.warn_of_staying(staying, name)


@command("promote", "NODE [NODE...]", count=(1, None))
def promote(session: Session, args: list[str]) -> None:
    """Promote one or more nodes to manager in the swarm."""
    _change_role(session, args, "manager", "Node {} promoted to a manager in the swarm.")


@command("demote", "NODE [NODE...]", count=(1, None))
def demote(session: Session, args: list[str]) -> None:
    """Demote one or more nodes from manager in the swarm."""
    _change_role(session, args, "worker", "Manager {} demoted in the swarm.")


@command("readmit", "NODE", count=(1, 1))
def readmit(session: Session, args: list[str]) -> None:
    """Let a node whose certificate has expired return, with its role and its data.

    Within a day, the node may renew that certificate once. It must still have the certificate's key.
    """
    session.client.post("/swarmd" + path("nodes", args[0], "readmit"))
    click.echo(
        f"Node {args[0]} is readmitted. It returns by itself if its swarmd runs within a day."
    )


@plannable
@command("rm", "NODE [NODE...]", count=(1, None))
@switch("-f", "--force", text="Force remove a node from the swarm")
def rm(session: Session, args: list[str], *, force: bool) -> None:
    """Remove one or more nodes from the swarm."""
    query = {"force": "1"} if force else None
    earlier_losses = _fetch_losses(session)
    try:
        remove_each(args, lambda reference: session.client.delete(path("nodes", reference), query))
    finally:
        for key, text in _fetch_losses(session).items():
            if key not in earlier_losses:
                click.echo(one_line(f"WARNING: {text}"), err=True)


def _fetch_losses(session: Session) -> dict[tuple[str, str], str]:
    """Return the text of each data loss, by slot and node.  Docker reports none."""
    if isinstance(session.client, PlannedClient):
        return {}  # the plan shows what becomes of the slots
    try:
        losses = session.client.get(OPERATIONS).get("Losses", ())
    except ApiError:
        return {}  # for any other cause, the removal reports its own error
    return {(loss["Slot"], loss["NodeID"]): loss["Text"] for loss in losses}


@command("vacate")
@switch("--engine", text="Only the engine stops: do nothing if it has live-restore")
def vacate(session: Session, args: list[str], *, engine: bool) -> None:
    """Stop this node's tasks in order, before its engine or host stops.

    Before a host stops, its mirrored slots move to their mirrors.
    """
    del args
    session.pin_host()
    query = {"engine": "1"} if engine else {}

    def call() -> Json:
        # Extend the systemd unit's stop timeout.  Otherwise systemd would kill this command, and
        # the engine would signal the tasks a second time.
        with contextlib.suppress(OSError):
            systemd.tell(f"EXTEND_TIMEOUT_USEC={_VACATE_CALL_TIMEOUT_S * 1_000_000}")
        return dict(json.loads(session.client.call("POST", "/swarmd/node/vacate", query).read()))

    answer = call()
    if reason := answer.get("Skipped"):
        click.echo(f"No task was stopped: {reason}.")
        return
    total_count = answer["Stopped"] + answer["Stopping"]
    stopping_count = answer["Stopping"]
    if answer.get("IsPending"):
        click.echo(
            f"Waiting for {stopping_count} of {total_count} tasks, at most for their grace periods."
        )
    while answer.get("IsPending"):
        answer = call()
        if not answer.get("Skipped"):
            stopping_count = answer["Stopping"]
        total_count = max(total_count, answer["Stopped"] + stopping_count)
    rest = f", and {stopping_count} still stopping" if stopping_count else ""
    click.echo(f"Tasks of this node: {total_count - stopping_count} stopped{rest}.")
    click.echo("It takes tasks again when its engine has restarted, or after a minute.")


def _change_role(
    session: Session, references: Sequence[str], role: str, success_format: str
) -> None:
    is_promotion = role == "manager"
    for reference in references:
        node = fetch_node(session.client, reference, prefers_living=is_promotion)
        if node["Spec"].get("Role") == role:
            click.echo(f"Node {node['ID']} is already a {role}.")
            continue
        update_node(
            session.client,
            reference,
            lambda current_node: {**current_node["Spec"], "Role": role},
            prefers_living=is_promotion,
        )
        click.echo(success_format.format(reference))


def _resolve_node(session: Session, reference: str) -> Json:
    """Fetch a node. "self" is the node that answers the request."""
    if reference == "self":
        reference = session.client.fetch_swarm_info()["NodeID"]
        if not reference:
            session.client.list("/nodes")  # This fails with the reason: no swarm, or a worker.
            raise PreconditionError("node ID not found in /info")
    return fetch_node(session.client, reference, prefers_living=True)
