"""Parses the engine's streams, without I/O.

The log of a container without a terminal consists of frames (stdcopy).  A frame has one byte for
the stream, three zeros, a big-endian length of four bytes, and one message of the log driver.  The
message ends with a newline unless it is a piece of an overlong line.  A container with a terminal
has the same messages without frames.  Each message begins with its time, because swarmd always asks
for timestamps, and all pieces of a line have the same time.

Events and progress are lines of JSON.  Each splitter here is fed chunks as they arrive, and returns
what is complete.
"""

from collections.abc import Iterator

import msgspec

from swarmd.engine.observe import timestamp
from swarmd.errors import EngineError
from swarmd.ports import LogChunk

_HEADER_BYTES = 8
#: A log message has at most 16 KiB, and a driver's partial buffer 1 MiB, so a larger frame is
#: invalid.
MAX_FRAME_BYTES = 16 * 1024 * 1024
MAX_LINE_BYTES = 16 * 1024 * 1024

STDIN, STDOUT, STDERR, SYSTEM_ERROR = range(4)


class Lines:
    """Splits a stream of bytes into its non-empty lines, without their newlines."""

    def __init__(self) -> None:
        #: The bytes after the last newline, at most MAX_LINE_BYTES.
        self._rest = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that `data` completes.  Raises EngineError if a line is too long."""
        self._rest += data
        lines: list[bytearray] = []
        if b"\n" in data:  # A long line is not copied for each of its chunks.
            *lines, self._rest = self._rest.split(b"\n")
        if len(self._rest) > MAX_LINE_BYTES:
            raise EngineError(502, "a line of the engine's stream does not end")
        return [bytes(line) for line in lines if line.strip()]

    def finish(self) -> list[bytes]:
        """Return the last line, if the stream ended without a newline."""
        return self.feed(b"\n")


class Frames:
    """Splits a multiplexed stream into (stream, payload)."""

    def __init__(self) -> None:
        #: The beginning of a frame that is not complete yet.
        self._rest = bytearray()

    def feed(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the frames that `data` completes.  Raises EngineError for an invalid header."""
        self._rest += data
        offset = 0
        try:
            while len(self._rest) - offset >= _HEADER_BYTES:
                stream, size_bytes = self._parse_header(offset)
                end = offset + _HEADER_BYTES + size_bytes
                if end > len(self._rest):
                    break
                payload = bytes(self._rest[offset + _HEADER_BYTES : end])
                offset = end
                yield stream, payload
        finally:
            del self._rest[:offset]

    def _parse_header(self, offset: int) -> tuple[int, int]:
        """Return the stream and the payload's size of the frame that begins at `offset`."""
        stream = self._rest[offset]
        size_bytes = int.from_bytes(self._rest[offset + 4 : offset + _HEADER_BYTES], "big")
        if stream > SYSTEM_ERROR or size_bytes > MAX_FRAME_BYTES:
            raise EngineError(502, "the engine's log stream is not framed")
        return stream, size_bytes


class LogSplitter:
    """Turns the bytes of `GET /containers/{id}/logs?timestamps=1` into log lines.

    A line's `data` keeps the log driver's newline.  With `details=1` in the query, the details come
    between the time and the message, and may be empty.
    """

    def __init__(self, *, is_tty: bool, has_details: bool = False) -> None:
        self._has_details = has_details
        #: A container with a terminal uses `_lines`, and any other uses `_frames`.
        self._lines = Lines() if is_tty else None
        self._frames = Frames()

    def feed(self, data: bytes) -> Iterator[LogChunk]:
        """Yield the lines that `data` completes.  Raises EngineError if the stream reports an error."""
        if self._lines is not None:
            for line in self._lines.feed(data):
                yield self._parse_tty_line(line + b"\n")
            return
        for stream, payload in self._frames.feed(data):
            if stream == SYSTEM_ERROR:
                raise EngineError(500, payload.decode(errors="replace").strip())
            yield self._parse_message(stream, payload)

    def finish(self) -> list[LogChunk]:
        """Return a terminal's last line, if the log ended without a newline."""
        return [self._parse_tty_line(line) for line in self._lines.finish()] if self._lines else []

    def _parse_tty_line(self, line: bytes) -> LogChunk:
        """Parse a terminal's line, removing the time and details that precede each of its pieces."""
        chunk = self._parse_message(STDOUT, line)
        prefix = line[: len(line) - len(chunk.data)]
        return msgspec.structs.replace(chunk, data=chunk.data.replace(prefix, b""))

    def _parse_message(self, stream: int, message: bytes) -> LogChunk:
        """Split the time and details off a message.  One without a time stays whole, at time 0."""
        stamp, space, data = message.partition(b" ")
        at = timestamp(stamp.decode("ascii", errors="replace")) if space else 0
        if not at:
            return LogChunk(stream=stream, at=0, data=message)
        details = b""
        if self._has_details:
            details, _, data = data.partition(b" ")
        return LogChunk(stream=stream, at=at, data=data, details=details.decode(errors="replace"))
