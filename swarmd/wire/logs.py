"""Logs as Docker's clients read them: lines in frames, errors in a frame of their own.

A frame: one byte for the stream, three zeros, four for the length, big endian.  A line:
`[time SP][details SP]message`.
Source: moby daemon/server/httputils/write_log_stream.go, pkg/stdcopy.
"""

import struct
from collections.abc import Iterable, Mapping
from urllib.parse import quote_plus

from swarmd.model.assignment import LogMessage
from swarmd.model.labels import NODE_ID_LABEL, SERVICE_ID_LABEL, TASK_ID_LABEL
from swarmd.model.task import Task
from swarmd.wire.times import rfc3339_fixed

RAW = "application/vnd.docker.raw-stream"
MULTIPLEXED = "application/vnd.docker.multiplexed-stream"
#: API version from which multiplexed streams say so in their content type.
MULTIPLEXED_SINCE = (1, 42)
#: The stream of errors that come after the 200.
_SYSTEM_ERROR = 3
#: The stream of warnings, which only a search has.
_WARNING = 4
_HEADER = struct.Struct(">BxxxI")
_INCOMPLETE = (
    "warning: incomplete log stream. some logs could not be retrieved for the following reasons: "
)


def frame(stream: int, data: bytes) -> bytes:
    """Prefix `data` with the frame header for a stream."""
    return _HEADER.pack(stream, len(data)) + data


def error_frame(message: str) -> bytes:
    """Return a frame that the client prints as the stream's error."""
    return frame(_SYSTEM_ERROR, f"Error grabbing logs: {message}\n".encode())


def incomplete(reasons: Iterable[str]) -> bytes:
    """Return the final frame of a stream that lacks some lines."""
    return error_frame(_INCOMPLETE + ", ".join(reasons))


def warning_frame(message: str) -> bytes:
    """Return a frame that swarmd's client prints as a warning."""
    return frame(_WARNING, f"{message}\n".encode())


def line(message: LogMessage, task: Task | None, *, timestamps: bool, details: bool) -> bytes:
    """Return a log line, prefixed with its timestamp and details if requested."""
    head = ""
    if timestamps:
        head += f"{rfc3339_fixed(message.timestamp)} "
    if details and task is not None:
        head += f"{details_text(_context(task), message.details)} "
    return head.encode() + message.data


def _context(task: Task) -> Mapping[str, str]:
    """Return the details that tell the client which task a line belongs to."""
    return {
        NODE_ID_LABEL: task.node_id,
        SERVICE_ID_LABEL: task.service_id,
        TASK_ID_LABEL: task.id,
    }


def details_text(attributes: Mapping[str, str], others: str = "") -> str:
    """Return the details as sorted `key=value` pairs.

    `others` holds pairs that are already encoded.
    """
    pairs = [f"{quote_plus(key)}={quote_plus(value)}" for key, value in attributes.items()]
    return ",".join(sorted([*pairs, *filter(None, others.split(","))]))
