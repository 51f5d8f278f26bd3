"""`swarmd logs`: the output of a project's services, with Compose's prefixes."""

import sys
import zlib
from collections.abc import Mapping
from typing import Any

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.flags import parse
from swarmd.cli.format.tasks import Names
from swarmd.client.http import Json, path
from swarmd.errors import InvalidArgumentError, PreconditionError, UnavailableError
from swarmd.lib.advice import NextStep
from swarmd.lib.printable import one_line
from swarmd.model.labels import SERVICE_ID_LABEL, TASK_ID_LABEL
lazy from swarmd.cli.commands.daily.target import Target, has_ended, warn
lazy from swarmd.cli.commands.service.logs import as_text, format_remark, frames, parsed_details

#: The stream numbers by which the daemon marks its own errors and warnings among the log lines.
_SYSTEM_ERROR = 3
_WARNING = 4
_COLORS = ("cyan", "yellow", "green", "magenta", "blue")


@command("logs", "[SERVICE...]", count=(0, None))
@switch("-f", "--follow", text="Follow log output")
@click.option("--index", type=int, default=0, help="Show only this replica")
@switch("--no-color", text="Produce monochrome output")
@switch("--no-log-prefix", text="Do not print where a line comes from")
@click.option("--since", default="", help=f"Show logs since a time, {parse.MOMENTS}")
@click.option(
    "-n", "--tail", default="all", help="Number of lines to show from the end of each log"
)
@switch("-t", "--timestamps", text="Show timestamps")
@click.option("--until", default="", help="Show logs until a time")
@switch("--dry-run", text="Has no effect: the command changes nothing")
def logs(session: Session, names: list[str], /, **flags: Any) -> None:
    """Show the output of a Compose project's services.

    As with a container, it includes restarts, but not the versions before the last update.
    `swarmd stack logs` has those too.
    """
    if flags["index"] and len(names) != 1:
        raise InvalidArgumentError("--index requires one service to be selected")
    target = Target(session)
    services = target.select(names)
    if not services:
        what = ", ".join(names) or f"the project {target.project.name}"
        raise PreconditionError(f"{what} is not deployed").with_steps(
            NextStep("deploy it", ("swarmd", "up"))
        )
    query = {"stdout": "1", "stderr": "1", "details": "1", "tail": flags["tail"]}
    query |= {name: "1" for name in ("follow", "timestamps") if flags[name]}
    query |= {name: parse.moment(name, flags[name]) for name in ("since", "until") if flags[name]}
    if flags["index"]:
        query["task"] = f"{services[0]['Spec']['Name']}.{flags['index']}"
    elif len(names) == 1:
        query["service"] = services[0]["ID"]
    else:
        query["stack"] = target.project.name
    printer = _Printer(target, services, flags)
    for stream, line in frames(target.client.call("GET", "/swarmd/logs", query).chunks()):
        if stream == _SYSTEM_ERROR:
            raise UnavailableError(format_remark(line, Names(target.client)))
        if stream == _WARNING:
            warn(line.decode(errors="replace").strip())
        else:
            printer.write(line)


class _Printer:
    """Prints the lines of some services.  As in Compose, both streams go to standard output."""

    def __init__(self, target: Target, services: list[Json], flags: Mapping[str, Any]) -> None:
        self._client = target.client
        self._flags = flags
        self._nodes = Names(target.client)
        self._service_names = {service["ID"]: target.shorten(service) for service in services}
        self._width = max(map(len, self._service_names.values())) + len("-1 ")
        self._is_terminal = sys.stdout.isatty()
        self._tasks = {task["ID"]: task for task in target.list_tasks(services)}
        current_specs = [service["Spec"]["TaskTemplate"]["ContainerSpec"] for service in services]
        self._outdated_task_ids = {
            task["ID"]
            for task in self._tasks.values()
            if has_ended(task) and task["Spec"]["ContainerSpec"] not in current_specs
        }
        self._prefixes: dict[str, bytes] = {}
        #: The task whose last line is incomplete, because the engine splits long lines.
        self._unfinished_task_id = ""

    def write(self, line: bytes) -> None:
        """Print a line of the form `[TIMESTAMP ]DETAILS TEXT`, with its task's prefix."""
        *optional_timestamp, encoded_details, text = line.split(
            b" ", 2 if self._flags["timestamps"] else 1
        )
        details = parsed_details(encoded_details.decode())
        name = self._service_names.get(details[SERVICE_ID_LABEL])
        task_id = details[TASK_ID_LABEL]
        if name is None or task_id in self._outdated_task_ids:
            return
        if task_id not in self._prefixes:
            self._prefixes[task_id] = self._build_prefix(name, task_id).encode()
        data = as_text(text) if self._is_terminal else text
        if self._unfinished_task_id != task_id:
            data = (
                (b"\n" if self._unfinished_task_id else b"")
                + self._prefixes[task_id]
                + b" ".join((*optional_timestamp, data))
            )
        self._unfinished_task_id = "" if text.endswith(b"\n") else task_id
        sys.stdout.buffer.write(data)
        sys.stdout.flush()

    def _build_prefix(self, name: str, task_id: str) -> str:
        if self._flags["no_log_prefix"]:
            return ""
        task = (
            self._tasks.get(task_id) or self._client.find(path("tasks", task_id)) or {"Slot": "?"}
        )
        replica = one_line(f"{name}-{task.get('Slot') or self._nodes.node(task['NodeID'])}")
        prefix = f"{replica:<{self._width}} | "
        if self._flags["no_color"] or not self._is_terminal:
            return prefix
        return click.style(prefix, fg=_COLORS[zlib.crc32(replica.encode()) % len(_COLORS)])
