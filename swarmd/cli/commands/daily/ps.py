"""`swarmd ps`: prints a line for each replica of the project, without its earlier tasks."""

from collections.abc import Iterator, Sequence
from typing import Any

import click

from swarmd.cli.command import FORMAT_HELP, Session, command, repeated, switch
from swarmd.cli.format import tables
from swarmd.cli.format.listing import listed
from swarmd.cli.format.tasks import Names, print_warnings
from swarmd.client.http import Json
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import ONE_OFF_OF_LABEL
from swarmd.model.names import short_image
from swarmd.model.networking.port_addresses import HOST_IP, bracketed, from_label
lazy from swarmd.cli.commands.daily.target import (
    Target,
    get_container_id,
    has_ended,
    is_running,
)
lazy from swarmd.compose.convert import IMAGE_LABEL

_STATES = ("paused", "restarting", "removing", "running", "dead", "created", "exited")
_COLUMNS = ("Name", "Image", "Service", "Node", "RunningFor", "Status", "Ports")
_HEADINGS = {name: name.upper() for name in (*_COLUMNS, "Command", "Project", "State")} | {
    "ID": "CONTAINER ID",
    "RunningFor": "CREATED",
    "ExitCode": "EXIT CODE",
}


@command("ps", "[SERVICE...]", count=(0, None))
@switch("-a", "--all", text="Show stopped tasks too, and those of `swarmd run`")
@click.option("--filter", default="", help='Filter by a property ("status=running")')
@click.option("--format", default="", help=FORMAT_HELP)
@switch("--no-trunc", text="Do not truncate output")
@switch("--orphans", default=True, text="Include services that the files lack (default true)")
@switch("-q", "--quiet", text="Only display the IDs of containers")
@switch("--services", text="Only display the names of services")
@repeated("--status", type=click.Choice(_STATES), metavar="TEXT", text="Show only this state")
@switch("--dry-run", text="Has no effect: the command changes nothing")
def ps(session: Session, names: list[str], /, **flags: Any) -> None:
    """List the tasks of a Compose project."""
    key, _, value = flags["filter"].partition("=")
    if flags["filter"] and (key != "status" or value not in _STATES):
        raise InvalidArgumentError(f"--filter takes status= and one of {', '.join(_STATES)}")
    states = {*flags["status"], value} - {""}
    states = states or {state for state in _STATES if flags["all"] or state != "exited"}
    target = Target(session)
    if not (names or flags["orphans"]) and (loaded := target.load()):
        names = list(loaded.model["services"])
    services = target.select(names)
    if flags["all"]:
        for service in target.services.values():
            original_service = service["Spec"]["Labels"].get(ONE_OFF_OF_LABEL)
            if original_service and (original_service in names or not names):
                services.append(service)
    rows_with_tasks = _build_rows(
        target, services, is_untruncated=flags["no_trunc"] or flags["quiet"]
    )
    shown = [(row, task) for row, task in rows_with_tasks if row["State"] in states]
    rows = [row for row, _ in shown]
    rows.sort(key=lambda row: tables.natural_key(row["Name"]))
    if flags["quiet"] or flags["services"]:
        cells = dict.fromkeys(row["ID" if flags["quiet"] else "Service"] for row in rows)
        text = "".join(f"{cell}\n" for cell in cells if cell)
    else:
        default = "\t".join(f"{{{{.{column}}}}}" for column in _COLUMNS)
        text = listed(rows, _HEADINGS, format_=flags["format"], default=default, is_quiet=False)
    click.echo(text, nl=False)
    if not (flags["quiet"] or flags["services"] or flags["format"]):
        print_warnings([(row["Name"], task) for row, task in shown])


def _build_rows(
    target: Target, services: Sequence[Json], *, is_untruncated: bool
) -> Iterator[tuple[Json, Json]]:
    """Yield each row with its task."""
    by_id = {service["ID"]: service for service in services}
    names = Names(target.client)
    tasks_by_slot: dict[tuple[str, object], list[Json]] = {}
    all_tasks = target.list_tasks(services)
    for task in sorted(all_tasks, key=lambda task: tables.parse_time(task["CreatedAt"])):
        slot = task.get("Slot") or task.get("NodeID")
        tasks_by_slot.setdefault((task["ServiceID"], slot), []).append(task)
    for (service_id, slot), tasks in tasks_by_slot.items():
        service = by_id[service_id]
        *earlier_tasks, newest_task = tasks
        # An earlier task may still serve, as it does during a start-first update.
        serving = [task for task in earlier_tasks if task["DesiredState"] == "running"]
        for task in (*filter(is_running, serving), newest_task):
            container = task["Spec"]["ContainerSpec"]
            container_id = get_container_id(task)
            state, status = _describe_state(task, earlier_tasks)
            row = {
                "ID": container_id if is_untruncated else tables.short_id(container_id),
                "Name": f"{service['Spec']['Name']}.{slot}",
                "Image": container["Image"] if is_untruncated else _name_image(service, task),
                "Command": " ".join([*container.get("Command", ()), *container.get("Args", ())]),
                "Project": target.project.name,
                "Service": service["Spec"]["Labels"].get(ONE_OFF_OF_LABEL)
                or target.shorten(service),
                "Node": names.node(task.get("NodeID", "")),
                "RunningFor": tables.age(task["CreatedAt"], tables.utc_now()),
                "State": state,
                "Status": status,
                "Ports": _describe_ports(service, task) if state == "running" else "",
            }
            cells = {key: one_line(cell) for key, cell in row.items()}
            yield cells | {"ExitCode": _exit_code(task)}, task


def _name_image(service: Json, task: Json) -> str:
    """Return the name of the task's image for display.

    `up --take-over` may deploy an image by its id, and then stores the image's name in a label.
    """
    image = task["Spec"]["ContainerSpec"]["Image"]
    spec = service["Spec"]
    if image.startswith("sha256:") and image == spec["TaskTemplate"]["ContainerSpec"]["Image"]:
        image = spec["Labels"].get(IMAGE_LABEL, image)
    return short_image(image) if image.startswith("sha256:") else tables.image_name(image)


def _exit_code(task: Json) -> int:
    return int(task["Status"].get("ContainerStatus", {}).get("ExitCode", 0))


def _describe_state(task: Json, earlier: Sequence[Json]) -> tuple[str, str]:
    """Return the task's state in the engine's terms, and the text of the STATUS column."""
    status = task["Status"]
    elapsed = tables.human_duration(tables.utc_now() - tables.parse_time(status["Timestamp"]))
    error = f": {status['Err']}" if status.get("Err") else ""
    if has_ended(task):
        has_run = get_container_id(task)
        return (
            "exited",
            f"Exited ({_exit_code(task)}) {elapsed} ago" if has_run else f"Ended{error}",
        )
    if task["DesiredState"] in ("shutdown", "remove"):
        return "removing", "Stopping, or its node is down"
    if is_running(task):
        return (
            "running",
            f"Up {elapsed}{' (starting)' if status['State'] == 'starting' else ''}{error}",
        )
    if earlier and earlier[-1]["Status"]["State"] in ("failed", "complete"):
        return "restarting", f"Restarting ({_exit_code(earlier[-1])}){error}"
    return "created", tables.capitalized(status["State"]) + error


def _describe_ports(service: Json, task: Json) -> str:
    published = service.get("Endpoint", {}).get("Ports", ())
    ports = [port for port in published if port.get("PublishMode") != "host"]
    ports += task["Status"].get("PortStatus", {}).get("Ports", ())
    return ", ".join(
        (f"{bracketed(port[HOST_IP])}:" if port.get(HOST_IP) else "")
        + f"{port.get('PublishedPort', '')}->{port['TargetPort']}/{port['Protocol']}"
        for port in from_label(ports, service["Spec"]["Labels"])
    )
