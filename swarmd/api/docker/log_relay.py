"""Keeps a client's stream of logs going when the leader changes.

The manager that has the client's connection asks the leader for *pieces*: bytes for the client,
with the positions that they reach in the tasks' logs.  If the leader goes, that manager repeats the
request with those positions, and the next leader continues there.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.leader import RETRY_S
from swarmd.api.message import Handler, Request, Response
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.model.ids import TaskID
from swarmd.model.log_position import LogPosition, LogProgress
from swarmd.model.spec import SECOND
from swarmd.ports import Seconds
from swarmd.wire import logs as wire
from swarmd.wire.packed import pack, unpack

#: The content type of a request whose body is a `Resumption`.  A leader of 0.6 ignores it.
_RESUMPTION_TYPE = "application/vnd.swarmd.log-resumption"
#: Marks a response that consists of pieces.  Its value is "tty" if their lines have no frames.
_PIECES_HEADER = "X-Swarmd-Log-Pieces"
#: A leader sends a piece each second.  After this long without one, it counts as gone.
SILENT_LEADER_S: Seconds = 15.0


class Resumption(msgspec.Struct, frozen=True, kw_only=True):
    """Asks the leader for the pieces that come after `progress`."""

    progress: LogProgress = LogProgress()
    #: Whether the stream began without frames; None if it has not begun.
    is_tty: bool | None = None


class Piece(msgspec.Struct, frozen=True, kw_only=True):
    """Bytes for the client, and the new positions of the tasks whose lines they are."""

    data: bytes
    positions: Mapping[TaskID, LogPosition] = {}


def read_resumption(request: Request) -> Resumption | None:
    """Return None for a request that a manager of 0.6 has forwarded.  Raises WireError."""
    if request.header("content-type") != _RESUMPTION_TYPE:
        return None
    return unpack(request.body, Resumption)


def respond_in_pieces(
    pieces: AsyncGenerator[Piece], content_type: str, *, is_tty: bool
) -> Response:
    """Return the leader's response to a `Resumption`."""

    async def pack_pieces() -> AsyncGenerator[bytes]:
        async with contextlib.aclosing(pieces):
            async for piece in pieces:
                yield pack(piece)

    response = respond.stream(pack_pieces(), content_type)
    form = "tty" if is_tty else "frames"
    return replace(response, headers={**response.headers, _PIECES_HEADER: form})


async def relay_logs(ask_leader: Handler, request: Request) -> Response:
    """Answer a client's request for logs from one leader after the other."""
    relay = _Relay(ask_leader, request)
    response = await relay.ask(Resumption())
    headers = dict(response.headers)
    form = headers.pop(_PIECES_HEADER, None)
    if form is None:
        return response  # A leader of 0.6 names no positions, so its stream ends when it goes.
    return replace(response, headers=headers, body=relay.stream(response, is_tty=form == "tty"))


class _Relay:
    """One client's request, and how far it was answered."""

    def __init__(self, ask_leader: Handler, request: Request) -> None:
        self._ask_leader = ask_leader
        self._request = request
        self._began_at = asyncio.get_running_loop().time()
        self._positions: dict[TaskID, LogPosition] = {}

    async def ask(self, resumption: Resumption) -> Response:
        """Send the request to the present leader.  Raises as `Forwarder.run`."""
        headers = {**self._request.headers, "content-type": _RESUMPTION_TYPE}
        request = replace(self._request, headers=headers, body=pack(resumption))
        return await self._ask_leader(request)

    async def stream(self, response: Response, *, is_tty: bool) -> AsyncGenerator[bytes]:
        """Yield the client's bytes, beginning with those of the first leader's response."""
        try:
            while True:
                assert not isinstance(response.body, bytes)
                with contextlib.suppress(UnavailableError, TimeoutError):
                    async with contextlib.aclosing(response.body) as items:
                        while (piece := await _read_piece(items)) is not None:
                            self._positions.update(piece.positions)
                            if piece.data:
                                yield piece.data
                    return
                await asyncio.sleep(RETRY_S)
                response = await self._resume(is_tty=is_tty)
        except SwarmError as error:
            yield wire.incomplete([str(error)])

    async def _resume(self, *, is_tty: bool) -> Response:
        age = int((asyncio.get_running_loop().time() - self._began_at) * SECOND)
        progress = LogProgress(age=age, positions=self._positions)
        response = await self.ask(Resumption(progress=progress, is_tty=is_tty))
        if _PIECES_HEADER in response.headers:
            return response
        if not isinstance(response.body, bytes):
            await response.body.aclose()
        raise PreconditionError(
            "the new leader's swarmd is too old to continue these logs: read again with --since"
        )


async def _read_piece(items: AsyncGenerator[bytes]) -> Piece | None:
    """Return the next piece, or None at the end.  Raises TimeoutError if the leader is silent."""
    async with asyncio.timeout(SILENT_LEADER_S):
        item = await anext(items, None)
    return None if item is None else unpack(item, Piece)
