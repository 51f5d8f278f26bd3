"""Follows the logs of all tasks of a service or stack, as JSON lines for the page."""

import json
from collections.abc import AsyncGenerator, Iterator

import msgspec

from swarmd.console.client import Client, Json
from swarmd.model.labels import SERVICE_ID_LABEL, TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL

_QUERY = dict.fromkeys(("follow", "stdout", "stderr", "timestamps", "details"), "1")
#: How many earlier lines are shown, for all replicas together.
_BACKLOG_LINES = 1000
#: How many lines are shown beside a problem.
_TAIL_LINES = 8
_HEADER_BYTES = 8
_MAX_STREAM_NUMBER = 3
_MAX_LINE_BYTES = 16 * 1024


class Decoder:
    """Splits the API's stream into lines.

    Only a service without a TTY has frames.  Before API 1.42 the content type does not say so, but
    the first byte does: it is the number of a stream, or starts a text.
    """

    def __init__(self) -> None:
        self._has_frames: bool | None = None
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[Json]:
        """The lines that `data` completes."""
        self._buffer += data
        if self._has_frames is None and data:
            self._has_frames = data[0] <= _MAX_STREAM_NUMBER
        parts = self._split_frames() if self._has_frames else self._split_lines()
        return [_parse_line(part) for part in parts]

    def _split_frames(self) -> Iterator[bytearray]:
        buffer = self._buffer
        while True:
            # A frame's header ends with the size of its payload, in four bytes.
            end = _HEADER_BYTES + int.from_bytes(buffer[4:_HEADER_BYTES])
            if len(buffer) < end:
                return
            yield buffer[_HEADER_BYTES:end]
            del buffer[:end]

    def _split_lines(self) -> Iterator[bytearray]:
        *lines, rest = self._buffer.split(b"\n")
        self._buffer = rest[:_MAX_LINE_BYTES]
        yield from lines


def _parse_line(data: bytearray) -> Json:
    whole = data[:_MAX_LINE_BYTES].decode(errors="replace").rstrip("\r\n")
    time, details, text = [*whole.split(" ", 2), "", ""][:3]
    task = _read_label(details, TASK_ID_LABEL)
    service = _read_label(details, SERVICE_ID_LABEL)
    # The daemon's own errors have no prefix.
    return (
        {"time": time, "task": task, "service": service, "text": text} if task else {"text": whole}
    )


def _read_label(details: str, label: str) -> str:
    """Return a label's value from a line's details, which have the form `key=value,key=value`."""
    _, _, rest = details.partition(f"{label}=")
    return rest.partition(",")[0]


def messages(client: Client, service: str) -> AsyncGenerator[str]:
    """Yield a service's recent lines, then new ones as they are written."""
    return _follow(client, {"id": [service]}, f"/services/{service}/logs", {})


def stack_messages(client: Client, stack: str) -> AsyncGenerator[str]:
    """Yield the lines of all services of a stack, as `messages` does."""
    members = {"label": [f"{NAMESPACE_LABEL}={stack}"]}
    return _follow(client, members, "/swarmd/logs", {"stack": stack})


async def _follow(client: Client, services: Json, path: str, query: Json) -> AsyncGenerator[str]:
    listed = await client.get("/services", {"status": "1", "filters": json.dumps(services)})
    replicas = sum(service["ServiceStatus"]["DesiredTasks"] for service in listed)
    lines_per_task = max(5, _BACKLOG_LINES // (replicas or 10))
    async with client.stream(path, {**_QUERY, **query, "tail": str(lines_per_task)}) as response:
        yield '{"reset":true}'
        decoder = Decoder()
        async for data in response.content.iter_any():
            if lines := decoder.feed(data):
                yield msgspec.json.encode({"lines": lines}).decode()


async def tail(kind: str, client: Client, name: str) -> list[str]:
    """The last lines of a service or task."""
    query = {**_QUERY, kind: name, "follow": "0", "tail": str(_TAIL_LINES)}
    decoder = Decoder()
    lines: list[Json] = []
    async with client.stream("/swarmd/logs", query) as response:
        async for data in response.content.iter_any():
            lines += decoder.feed(data)
            lines.sort(key=lambda line: line.get("time", ""))
            lines = lines[-_TAIL_LINES:]
    return [line["text"] for line in lines]


async def tail_failure(client: Client, service: str) -> list[str]:
    """Return the last lines of the service's latest failed task.

    In the service's log, the lines of the task that replaced it would hide them.
    """
    tasks = await client.get("/tasks", {"filters": json.dumps({"service": [service]})})
    failed = [
        (task["CreatedAt"], task["ID"]) for task in tasks if task["Status"]["State"] == "failed"
    ]
    if not failed:
        return []
    _, latest_id = max(failed)
    return await tail("task", client, latest_id)


async def tail_node(client: Client, node: str) -> list[str]:
    """The last lines of a node's daemon."""
    node_log = await client.get(f"/swarmd/nodes/{node}/logs", {"tail": str(_TAIL_LINES)})
    return [
        " ".join([entry["Event"], *map("=".join, entry["Fields"].items())])
        for entry in node_log["Entries"]
    ]
