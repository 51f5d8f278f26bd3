"""`swarmd service logs` and `stack logs`: many tasks' output in one stream, each line with its origin.

The daemon sends frames of a stream number, a length and a line.  With `details`, each line begins
with the ids of its task, service and node, which are printed as names.  If the user gives a time
span or a pattern, or names something that has ended, the command makes a search instead, which also
covers the logs that nodes have kept of ended tasks.
"""

import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any
lazy from urllib.parse import unquote_plus

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.stack.manage import valid_name
from swarmd.cli.flags import parse
from swarmd.cli.format.tables import Json, short_id
from swarmd.cli.format.tasks import Names
from swarmd.client.http import ApiError, Client, filters, path
from swarmd.errors import (
    ErrorCode,
    InvalidArgumentError,
    PreconditionError,
    UnavailableError,
    WireError,
)
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.labels import (
    NODE_ID_LABEL,
    SERVICE_ID_LABEL,
    TASK_ID_LABEL,
    TASK_NAME_LABEL,
)
from swarmd.model.names import NAMESPACE_LABEL

_STDERR = 2
#: The stream numbers by which the daemon marks its own errors and warnings among the log lines.
_SYSTEM_ERROR = 3
_WARNING = 4
_IDS = (NODE_ID_LABEL, SERVICE_ID_LABEL, TASK_ID_LABEL)
_ENDED = ("complete", "shutdown", "failed", "orphaned")
_WHOLE_ID = re.compile(r"\b[0-9a-z]{25}\b")
#: Matches an escape sequence that sets colours, and can do nothing else.
_COLOUR = re.compile(r"(\x1b\[[0-9;:]{0,64}m)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Style:
    """How a line is shown."""

    has_timestamps: bool
    has_details: bool
    has_task_ids: bool
    is_truncating: bool
    is_resolving: bool


_FLAGS = (
    switch("--details", text="Show extra details provided to logs"),
    switch("-f", "--follow", text="Follow log output"),
    click.option(
        "--grep", default="", help="Show only lines that match an extended regular expression"
    ),
    switch("-i", "--ignore-case", text="Let --grep ignore the case of ASCII letters"),
    switch("--no-resolve", text="Do not map IDs to Names in output"),
    switch("--no-task-ids", text="Do not include task IDs in output"),
    switch("--no-trunc", text="Do not truncate output"),
    switch("--raw", text="Do not neatly format logs"),
    click.option("--since", default="", help=f"Show logs since a time, {parse.MOMENTS}"),
    click.option(
        "-n", "--tail", default="all", help="Number of lines to show from the end of each log"
    ),
    switch("-t", "--timestamps", text="Show timestamps"),
    click.option("--until", default="", help="Show logs until a time"),
)


def _with_flags[F: Callable[..., Any]](function: F) -> F:
    for flag in reversed(_FLAGS):
        function = flag(function)
    return function


@command("logs", "SERVICE|TASK", count=(1, 1))
@_with_flags
def logs(session: Session, args: list[str], **flags: Any) -> None:
    """Fetch the logs of a service or task.

    TASK is an ID, or a slot such as web.1: its present task and the earlier ones in its history.
    With --since, --until or --grep, it also shows tasks that are gone, and merges the lines by
    time.  So it does for a removed service or task.
    """
    client = session.client
    target = args[0]
    query = _build_query(flags)
    if service := client.find(path("services", target)):
        kind = "service"
        template = service["Spec"]["TaskTemplate"]
        highest_slots = {service["ID"]: _highest_slot(service)}
    elif task := client.find(path("tasks", target)):
        kind = "task"
        template = task["Spec"]
        highest_slots = {}
    else:
        kind = "task"
        template = None
        highest_slots = {}
    name, *suffixes = target.split(".")
    is_dotted = bool(name and suffixes)
    looks_like_slot = is_dotted and len(suffixes) == 1  # such as web.1
    is_slot = template is None and looks_like_slot and client.find(path("services", name))
    is_unknown = template is None and not is_slot
    has_ended = not service and task and task["Status"]["State"] in _ENDED
    found_count = _search(
        client, {**query, "name": target}, highest_slots, flags, is_past=is_unknown or has_ended
    )
    if is_unknown and (found_count == 0 or (found_count is None and not is_dotted)):
        raise InvalidArgumentError(
            f"no such task or service: {target}{_describe_no_match(flags, found_count)}"
        )
    if found_count is not None:
        return
    is_tty = template and (template.get("ContainerSpec") or {}).get("TTY")
    if template is None or flags["until"] or (is_tty and not flags["raw"]):
        body = client.call("GET", "/swarmd/logs", {**query, kind: target}).chunks()
        _print(client, frames(body), highest_slots, flags)
        return
    # Use Docker's own call, which managers of all versions answer.  It sends a terminal's log
    # without frames.
    body = client.call("GET", path(f"{kind}s", target, "logs"), query).chunks()
    _print(client, ((1, data) for data in body) if is_tty else frames(body), highest_slots, flags)


@command("logs", "STACK", count=(1, 1))
@_with_flags
def stack_logs(session: Session, args: list[str], **flags: Any) -> None:
    """Fetch the logs of all services in the stack."""
    client = session.client
    stack = valid_name(args[0])
    query = _build_query(flags)
    services = client.list("/services", filters({"label": [f"{NAMESPACE_LABEL}={stack}"]}))
    highest_slots = {service["ID"]: _highest_slot(service) for service in services}
    found_count = _search(
        client, {**query, "stack": stack}, highest_slots, flags, is_past=not services
    )
    if not (services or found_count):
        raise PreconditionError(
            f"nothing found in stack: {stack}{_describe_no_match(flags, found_count)}"
        )
    if found_count is None:
        body = client.call("GET", "/swarmd/logs", {**query, "stack": stack}).chunks()
        _print(client, frames(body), highest_slots, flags)


def _search(
    client: Client,
    query: Mapping[str, str],
    highest_slots: Mapping[str, int],
    flags: Mapping[str, Any],
    *,
    is_past: object,
) -> int | None:
    """Print the lines that a search of current and kept logs finds, and return their number.

    `is_past` is true if the target has ended or no longer exists.  Return None if no search is
    needed, or if the daemon is Docker's.  The caller then streams the logs as Docker does.
    """
    needs_search = is_past or flags["since"] or flags["until"]
    # A search cannot follow, and kept lines have no details.
    if not flags["grep"] and (flags["follow"] or flags["details"] or not needs_search):
        return None
    pattern_query = {"grep": flags["grep"], "ignorecase": "1" if flags["ignore_case"] else ""}
    query = {**query, **{key: value for key, value in pattern_query.items() if value}}
    try:
        body = client.call("GET", "/swarmd/logs/search", query).chunks()
    except ApiError as error:
        if not error.is_not_found:
            raise
        if error.code is ErrorCode.STACK_NOT_FOUND:  # This is a stack that the caller may not see.
            return 0
        if flags["grep"]:
            raise PreconditionError(
                "Docker's engine cannot search logs: pipe them into grep"
            ) from error
        return None
    return _print(client, frames(body), highest_slots, flags)


def _describe_no_match(flags: Mapping[str, Any], count: int | None) -> str:
    is_narrowed = count is not None and (flags["grep"] or flags["since"] or flags["until"])
    return ", and no kept line matches" if is_narrowed else ""


def _build_query(flags: Mapping[str, Any]) -> dict[str, str]:
    if flags["grep"] and flags["follow"]:
        raise InvalidArgumentError(
            "--grep cannot follow: use --follow alone, and pipe it into grep"
        )
    if flags["ignore_case"] and not flags["grep"]:
        raise InvalidArgumentError("--ignore-case needs --grep")
    if any("\ud800" <= char <= "\udfff" for char in flags["grep"]):
        raise InvalidArgumentError("the pattern of --grep is not UTF-8: write . for such a byte")
    query = {"stdout": "1", "stderr": "1", "tail": flags["tail"]}
    query |= {name: "1" for name in ("follow", "timestamps") if flags[name]}
    query |= {"details": "1"} if flags["details"] or not flags["raw"] else {}
    query |= {name: parse.moment(name, flags[name]) for name in ("since", "until") if flags[name]}
    if float(query.get("since", 0)) > float(query.get("until", "inf")):
        raise InvalidArgumentError(
            f"--since {flags['since']} is later than --until {flags['until']}: swap them"
        )
    return query


def _highest_slot(service: Json) -> int:
    return int((service["Spec"]["Mode"].get("Replicated") or {}).get("Replicas", 1))


def _print(
    client: Client,
    lines: Iterable[tuple[int, bytes]],
    highest_slots: Mapping[str, int],
    flags: Mapping[str, Any],
) -> int:
    """Print (stream, line) pairs, and return their number.

    `highest_slots` has each service's highest slot, which is used to align the names.
    """
    style = Style(
        has_timestamps=flags["timestamps"],
        has_details=flags["details"],
        has_task_ids=not flags["no_task_ids"],
        is_truncating=not flags["no_trunc"],
        is_resolving=not flags["no_resolve"],
    )
    names = Names(client, is_resolving=style.is_resolving)
    width = max(
        (len(f"{names.service(service_id)}.{slot}") for service_id, slot in highest_slots.items()),
        default=0,
    )
    origins = _Origins(client, names, style, width)
    #: For each stream whose last line is incomplete, the origin of that line.
    unfinished: dict[int, bytes] = {}
    count = 0
    is_stdout_terminal = sys.stdout.isatty()
    is_stderr_terminal = sys.stderr.isatty()
    for stream, line in lines:
        if stream in (_SYSTEM_ERROR, _WARNING):
            message = format_remark(line, names)
            if stream == _SYSTEM_ERROR:
                raise UnavailableError(f"error from daemon in stream: {message}")
            click.echo(f"WARNING: {message}", err=True)
            continue
        count += 1
        if flags["raw"]:
            _write(stream, line)
            continue
        # The engine cuts a long line into pieces, and only the first gets the origin.
        head, text = shown(line, style, origins)
        unfinished_head = unfinished.pop(stream, b"")
        if head == unfinished_head:
            data = text
        elif unfinished_head:
            data = b"\n" + head + text
        else:
            data = head + text
        is_terminal = is_stderr_terminal if stream == _STDERR else is_stdout_terminal
        _write(stream, as_text(data) if is_terminal else data)
        if not text.endswith(b"\n"):
            unfinished[stream] = head
    return count


def format_remark(frame: bytes, names: Names) -> str:
    """Return the daemon's error or warning in a stream, with nodes' names in place of their ids."""
    text = frame.decode(errors="replace").strip()
    return one_line(_WHOLE_ID.sub(lambda match: names.node(match[0]), text))


def as_text(data: bytes) -> bytes:
    """Make a line safe for a terminal: reset its colours at the end, and escape other controls."""
    text = data.decode(errors="backslashreplace").replace("\r\n", "\n")
    line = text.removesuffix("\n")
    if not line.isprintable():
        # The even parts are plain text, and the odd ones are the colour sequences between them.
        parts = _COLOUR.split(line)
        parts[::2] = map(in_lines, parts[::2])
        colour_reset = "\x1b[0m" if len(parts) > 1 else ""
        line_end = text[len(line) :]
        text = "".join(parts) + colour_reset + line_end
    return text.encode()


def frames(chunks: Iterator[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the stream number and payload of each frame, wherever the chunks split the frames.

    Raises:
        WireError: the stream ended within a frame.
    """
    # A frame's header has 8 bytes: the stream number, 3 unused bytes, and the payload's size.
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= 8:
            frame_end = 8 + int.from_bytes(buffer[4:8], "big")
            if len(buffer) < frame_end:
                break
            yield buffer[0], buffer[8:frame_end]
            buffer = buffer[frame_end:]
    if buffer:
        raise WireError("the log stream ended within a frame")


class _Origins:
    """Formats the origins of log lines, and looks each task up only once."""

    def __init__(self, client: Client, names: Names, style: Style, width: int) -> None:
        self._client = client
        self._names = names
        self._style = style
        self._width = width
        #: The key includes the node's id, so that a node cannot pose as another node by sending
        #: that node's task id.
        self._origins_by_task: dict[tuple[str, str], str] = {}

    def of(self, details: Mapping[str, str]) -> str:
        """Return an origin such as "web.1.abcdefghijkl@node1", padded so that replicas line up."""
        node_id = details[NODE_ID_LABEL]
        task_id = details[TASK_ID_LABEL]
        key = (node_id, task_id)
        if key not in self._origins_by_task:
            name = one_line(self._slot_name(details))
            padding = " " * (self._width - len(name))
            if self._style.has_task_ids:
                name += "." + (short_id(task_id) if self._style.is_truncating else task_id)
            self._origins_by_task[key] = f"{name}@{one_line(self._names.node(node_id))}{padding}"
        return self._origins_by_task[key]

    def _slot_name(self, details: Mapping[str, str]) -> str:
        service_id = details[SERVICE_ID_LABEL]
        if name := details.get(TASK_NAME_LABEL):
            service_and_slot, _, _task_id = name.rpartition(".")
            service, _, slot = service_and_slot.rpartition(".")
            shown_as = service if self._style.is_resolving else service_id
            return f"{shown_as}.{slot if slot.isdecimal() else 0}"
        # A task may leave its slot's history while its last lines are on their way.
        task = self._client.find(path("tasks", details[TASK_ID_LABEL]))
        return f"{self._names.service(service_id)}.{task.get('Slot', 0) if task else '?'}"


def shown(line: bytes, style: Style, origins: _Origins) -> tuple[bytes, bytes]:
    """Split a log line into its head and its text.

    The head is the origin, with the timestamp and details if they were requested.

    Raises:
        WireError: the daemon did not say where it comes from.
    """
    # A line has the form `[TIMESTAMP ]DETAILS TEXT`.
    part_count = 3 if style.has_timestamps else 2
    parts = line.split(b" ", part_count - 1)
    if len(parts) != part_count:
        raise WireError(f"invalid context in log message: {line.decode(errors='replace')}")
    encoded_details, text = parts[-2:]
    details = parsed_details(encoded_details.decode())
    if any(name not in details for name in _IDS):
        raise WireError(f"missing ids in details: {encoded_details.decode(errors='replace')}")
    timestamp = parts[0] + b" " if style.has_timestamps else b""
    extra = b""
    if style.has_details:
        others = sorted(
            f"{key}={value}"
            for key, value in details.items()
            if key not in (*_IDS, TASK_NAME_LABEL)
        )
        extra = (",".join(others) + " ").encode()
    return timestamp + f"{origins.of(details)}    | ".encode() + extra, text


def parsed_details(text: str) -> dict[str, str]:
    """Parse `a=b,c=d`, where keys and values are query-escaped."""
    pairs = (part.partition("=") for part in text.split(",") if part)
    return {unquote_plus(key): unquote_plus(value) for key, _, value in pairs}


def _write(stream: int, data: bytes) -> None:
    output = sys.stderr if stream == _STDERR else sys.stdout
    output.buffer.write(data)
    output.flush()
