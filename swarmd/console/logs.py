"""Follows the logs of all tasks of a service, as JSON lines for the page."""

import json
from collections.abc import AsyncGenerator, Iterator

import msgspec

from swarmd.console.client import Client, Json
from swarmd.model.labels import TASK_ID_LABEL

_QUERY = dict.fromkeys(("follow", "stdout", "stderr", "timestamps", "details"), "1")
#: Earlier lines, of all replicas together.
_BACKLOG = 1000
_HEADER_BYTES = 8
_LAST_STREAM = 3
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
            self._has_frames = data[0] <= _LAST_STREAM
        parts = self._frames() if self._has_frames else self._lines()
        return [_line(one) for one in parts]

    def _frames(self) -> Iterator[bytearray]:
        buffer = self._buffer
        while len(buffer) >= (end := _HEADER_BYTES + int.from_bytes(buffer[4:_HEADER_BYTES])):
            yield buffer[_HEADER_BYTES:end]
            del buffer[:end]

    def _lines(self) -> Iterator[bytearray]:
        *lines, rest = self._buffer.split(b"\n")
        self._buffer = rest[:_MAX_LINE_BYTES]
        yield from lines


def _line(data: bytearray) -> Json:
    whole = data[:_MAX_LINE_BYTES].decode(errors="replace").rstrip("\r\n")
    time, details, text = [*whole.split(" ", 2), "", ""][:3]
    task = details.partition(f"{TASK_ID_LABEL}=")[2].partition(",")[0]
    # The daemon's own errors have no prefix.
    return {"time": time, "task": task, "text": text} if task else {"text": whole}


async def messages(client: Client, service: str) -> AsyncGenerator[str, None]:
    """Recent lines, then new ones as they are written."""
    query = {"status": "1", "filters": json.dumps({"id": [service]})}
    listed = await client.get("/services", query)
    replicas = sum(one["ServiceStatus"]["DesiredTasks"] for one in listed)
    tail = max(5, _BACKLOG // (replicas or 10))
    async with client.stream(
        f"/services/{service}/logs", {**_QUERY, "tail": str(tail)}
    ) as response:
        yield '{"reset":true}'
        decoder = Decoder()
        async for data in response.content.iter_any():
            if lines := decoder.feed(data):
                yield msgspec.json.encode({"lines": lines}).decode()
