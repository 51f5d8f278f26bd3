"""The format in which log lines are stored and sent, and its conversion from the engine's logs.

A line is `TIME STREAM F text`, as in the logs of Kubernetes' runtimes.  `P` (partial) instead of
`F` (full) marks a fragment that the next line continues.  The *head*, which is all before the text,
has a fixed width, so times compare as bytes, and no line has to be parsed.  In memory a line has no
newline.  Lines are passed around in lists, called *pieces*.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncGenerator, Iterator

from swarmd.agent.waiting import closing
from swarmd.errors import EngineError
from swarmd.model.spec import SECOND
from swarmd.ports import Engine, LogChunk, Seconds, Timestamp
from swarmd.wire.times import parse_rfc3339, rfc3339_fixed

#: Where a line has its timestamp, its stream and its text.
STAMP = slice(30)
STREAM = slice(31, 37)
TEXT = slice(40, None)
STDOUT = b"stdout"
STDERR = b"stderr"
#: The approximate size of one list of lines.  The event loop runs between two such lists.
PIECE_BYTES = 128 * 1024
#: The timeout for reading one piece from the engine.  It is long, because the engine reads a log
#: from its start to find a time.
ENGINE_S: Seconds = 60.0
#: The engine's statuses if the container is gone or being removed.
GONE = (404, 409)
#: The engine's status if the container's log driver cannot be read.
UNREADABLE = 501

_HEAD = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z std(?:out|err) [FP] ")
_MAX_FRAGMENT_BYTES = 64 * 1024
_LAST_TIME = 2**63 - 1


def stamp(at: Timestamp) -> bytes:
    """Format a time as it appears at the start of a line."""
    return rfc3339_fixed(min(at, _LAST_TIME)).encode()


def time_of(line: bytes) -> Timestamp:
    """Return when a line was written."""
    return parse_rfc3339(line[STAMP].decode())


def is_line(data: bytes) -> bool:
    """Whether the data begins with a line's head, and holds only one line."""
    return _HEAD.match(data) is not None and b"\n" not in data


def is_whole(line: bytes) -> bool:
    """Whether the container wrote a newline after the line."""
    return line[38:39] == b"F"


def encoded(chunk: LogChunk) -> Iterator[bytes]:
    """Yield the lines for a message of the engine.  A long line is cut into several."""
    head = b"%b %b " % (stamp(chunk.at), STDERR if chunk.stream == 2 else STDOUT)
    texts = chunk.data.split(b"\n")
    for number, text in enumerate(texts, 1):
        has_newline = number < len(texts)
        # `cut` is the start of the last fragment.  All earlier fragments have the full length.
        cut = max(0, len(text) - 1) // _MAX_FRAGMENT_BYTES * _MAX_FRAGMENT_BYTES
        for start in range(0, cut, _MAX_FRAGMENT_BYTES):
            yield b"%bP %b" % (head, text[start : start + _MAX_FRAGMENT_BYTES])
        if has_newline or text:
            yield b"%b%b %b" % (head, b"F" if has_newline else b"P", text[cut:])


async def from_engine(
    engine: Engine, container_id: str, *, tail: int | None, since: Timestamp
) -> AsyncGenerator[list[bytes]]:
    """Yield a container's lines, in non-empty lists of about `PIECE_BYTES`.  Raises EngineError."""
    chunks = engine.logs(
        container_id,
        follow=False,
        tail="all" if tail is None else str(tail),
        since="{}.{:09}".format(*divmod(since, SECOND)) if since > 0 else "",
        streams=(True, True),
    )
    async with closing(chunks) as stream:
        size = PIECE_BYTES
        while size >= PIECE_BYTES:
            piece: list[bytes] = []
            size = 0
            with _convert_timeout():
                async with asyncio.timeout(ENGINE_S):
                    while size < PIECE_BYTES and (chunk := await anext(stream, None)):
                        piece += encoded(chunk)
                        size += len(chunk.data) + TEXT.start
            if piece:
                yield piece


@contextlib.contextmanager
def _convert_timeout() -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        raise EngineError(0, f"the engine sent no lines for {ENGINE_S:g} seconds") from None
