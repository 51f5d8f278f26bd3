"""The task list that `service ps`, `node ps` and `stack ps` share.

A `--format` gets exactly Docker's values, because scripts build container names from them.  The
default table differs: it calls a job's first slot 0, as plans and logs do, marks removed nodes, and
is followed by the full text of the errors that it truncates.
"""

from collections.abc import Iterator, Sequence

import click

from swarmd.cli.format.listing import Row, listed
from swarmd.cli.format.tables import (
    Json,
    age,
    capitalized,
    ellipsis,
    image_name,
    natural_key,
    parse_time,
    short_id,
)
from swarmd.client.http import Client, path
from swarmd.lib.printable import one_line
from swarmd.model.networking.port_addresses import bracketed

_COLUMNS = (
    "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}"
    "\t{{.Ports}}"
)
_HEADINGS = {
    "ID": "ID",
    "Name": "NAME",
    "Image": "IMAGE",
    "Node": "NODE",
    "DesiredState": "DESIRED STATE",
    "CurrentState": "CURRENT STATE",
    "Error": "ERROR",
    "Ports": "PORTS",
}
_RAW = {
    "id": "ID",
    "name": "Name",
    "image": "Image",
    "node": "Node",
    "desired_state": "DesiredState",
    "current_state": "CurrentState",
    "error": "Error",
    "ports": "Ports",
}
_ERROR_WIDTH = 30
#: The most distinct errors that are printed below a table.
_MAX_ERRORS = 10
#: The most slots that are named with one error or warning.
_MAX_NAMES = 3


class Names:
    """Resolves ids to names, with a cache.  An unknown id is returned unchanged."""

    def __init__(self, client: Client, *, is_resolving: bool = True) -> None:
        self._client = client
        self._is_resolving = is_resolving
        self._cache: dict[str, Json] = {}

    def service(self, service_id: str) -> str:
        """The service's name."""
        return self._name("services", service_id)

    def node(self, node_id: str) -> str:
        """The node's name, or its host's."""
        return self._name("nodes", node_id)

    def node_for_people(self, node_id: str) -> str:
        """Like `node`, but says so if the node was removed, instead of showing its id."""
        is_removed = self._is_resolving and node_id and not self._fetch("nodes", node_id)
        return "(removed)" if is_removed else self.node(node_id)

    def network(self, network_id: str) -> str:
        """The network's name."""
        return self._name("networks", network_id)

    def is_replicated_job(self, service_id: str) -> bool:
        """Whether the service is known to be a replicated job."""
        spec = self._fetch("services", service_id).get("Spec", {})
        return "ReplicatedJob" in spec.get("Mode", {})

    def _name(self, kind: str, object_id: str) -> str:
        api_object = self._fetch(kind, object_id)
        name = api_object.get("Name") or api_object.get("Spec", {}).get("Name")
        return name or api_object.get("Description", {}).get("Hostname") or object_id

    def _fetch(self, kind: str, object_id: str) -> Json:
        if self._is_resolving and object_id and object_id not in self._cache:
            self._cache[object_id] = self._client.find(path(kind, object_id)) or {}
        return self._cache.get(object_id, {})


def print_tasks(
    tasks: Sequence[Json],
    names: Names,
    now: float,
    *,
    format_: str,
    is_quiet: bool,
    is_truncating: bool,
) -> None:
    """Print tasks by name, newest first; older tasks of the same slot are indented in a table."""
    is_default = format_ in ("", "table") and not is_quiet
    named = [(_task_name(task, names, is_default_table=is_default), task) for task in tasks]
    named.sort(key=lambda pair: parse_time(pair[1].get("CreatedAt", "")), reverse=True)
    errors = list(_list_truncated_errors(named)) if is_default and is_truncating else []
    named.sort(key=lambda pair: natural_key(pair[0]))
    is_table = not format_ or format_.startswith("table")
    rows: list[Row] = []
    previous_name = ""
    for name, task in named:
        name_cell = f" \\_ {name}" if is_table and name == previous_name else name
        node_id = task.get("NodeID", "")
        node = names.node_for_people(node_id) if is_default else names.node(node_id)
        rows.append(
            {"Name": name_cell, "Node": node, **task_row(task, now, is_truncating=is_truncating)}
        )
        previous_name = name
    text = listed(rows, _HEADINGS, format_=format_, default=_COLUMNS, is_quiet=is_quiet, raw=_RAW)
    click.echo(text, nl=False)
    if errors:
        click.echo("\n".join(["", "Errors in full, the latest first:", *errors]), err=True)
    if is_default:
        print_warnings(named)


def print_warnings(named: Sequence[tuple[str, Json]]) -> None:
    """Print each warning of the engines once, with the names of the current tasks that have it."""
    slots_by_warning: dict[str, set[str]] = {}
    for name, task in named:
        if task.get("DesiredState") not in ("shutdown", "remove"):
            for warning in task.get("Status", {}).get("Warnings", ()):
                slots_by_warning.setdefault(warning, set()).add(name)
    if slots_by_warning:
        lines = (_format_remark(warning, slots) for warning, slots in slots_by_warning.items())
        click.echo("\n".join(["", "Warnings of the engine:", *lines]), err=True)


def _task_name(task: Json, names: Names, *, is_default_table: bool) -> str:
    service_id = task.get("ServiceID", "")
    # Docker names a task in slot 0 after its node, although that is a job's first slot.
    is_numbered = is_default_table and names.is_replicated_job(service_id)
    place = task.get("Slot") or (0 if is_numbered else task.get("NodeID", ""))
    return f"{names.service(service_id)}.{place}"


def _list_truncated_errors(named: Sequence[tuple[str, Json]]) -> Iterator[str]:
    """Yield a line for each error that is too long for its column, with the slots that have it."""
    slots_by_error: dict[str, set[str]] = {}
    for name, task in named:
        error = task.get("Status", {}).get("Err", "")
        if ellipsis(error, _ERROR_WIDTH) != error:
            slots_by_error.setdefault(error, set()).add(name)
    for error, slots in list(slots_by_error.items())[:_MAX_ERRORS]:
        yield _format_remark(error, slots)
    if len(slots_by_error) > _MAX_ERRORS:
        yield "  To see the others, use --no-trunc."


def _format_remark(text: str, slots: set[str]) -> str:
    more = f" and {len(slots) - _MAX_NAMES} more" if len(slots) > _MAX_NAMES else ""
    names = ", ".join(sorted(slots, key=natural_key)[:_MAX_NAMES])
    return one_line(f"  {names}{more}: {text}")


def task_row(task: Json, now: float, *, is_truncating: bool) -> dict[str, str]:
    """Return the columns that depend only on the task."""
    status = task.get("Status", {})
    error = status.get("Err", "")
    image = task.get("Spec", {}).get("ContainerSpec", {}).get("Image", "")
    ports = status.get("PortStatus", {}).get("Ports") or []
    if is_truncating:
        error = ellipsis(error, _ERROR_WIDTH)
        image = image_name(image)
    return {
        "ID": short_id(task["ID"]) if is_truncating else task["ID"],
        "Image": image,
        "DesiredState": capitalized(task.get("DesiredState", "")),
        "CurrentState": _current_state(status, now),
        "Error": f'"{error}"' if error else "",
        "Ports": ",".join(
            f"{bracketed(address)}:{port.get('PublishedPort', 0)}->{port.get('TargetPort', 0)}"
            f"/{port.get('Protocol', '')}"
            for port in ports
            for address in port.get("HostIPs") or ("*",)
        ),
    }


def _current_state(status: Json, now: float) -> str:
    return f"{capitalized(status.get('State', ''))} {age(status.get('Timestamp', ''), now).lower()}"


def tells_of_failure(event: Json) -> bool:
    """Whether a task's event says that it failed.  The text of its error does not count."""
    text_before_error = event["Text"].partition(":")[0]
    return any(clause.split()[:1] == ["failed"] for clause in text_before_error.split(","))


def last_lines_hint(task_id: str) -> str:
    """Return the command that shows a crashed task's log, which works even after the task is gone."""
    return f"Last lines before the failure: swarmd service logs --tail 50 {one_line(short_id(task_id))}"
