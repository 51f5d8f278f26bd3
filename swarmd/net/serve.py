"""The answering end of RPC on one Connection.

A handler is a coroutine function (one response) or an async generator function (a stream).  Each
call runs in its own task within `serve`.  `permit` checks every call first, so no handler is
exposed by accident.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import aclosing

from swarmd.errors import (
    InvalidArgumentError,
    SwarmError,
    UnavailableError,
    UnsupportedError,
    WireError,
)
from swarmd.net.rpc import (
    Call,
    Cancel,
    Credit,
    End,
    Error,
    Item,
    Question,
    Reply,
    Window,
    check_payload,
    decode_question,
    encode,
    error_of,
)
from swarmd.ports import Connection, Peer

log = logging.getLogger(__name__)

#: Answers with one payload, or with a stream of them.
Handler = Callable[[Peer, bytes], Awaitable[bytes] | AsyncGenerator[bytes, None]]
#: The present handler of a method; None if this node does not answer it now.
Find = Callable[[str], Handler | None]
#: Raises NotPermittedError if the peer may not call the method.
Permit = Callable[[str, Peer], None]

#: A node has one session, a few writes and log streams; this is far more, and still bounded.
MOST_CALLS = 1024
#: A peer without a certificate only requests the root certificate or joins.
MOST_CALLS_OF_STRANGER = 8
#: Limit for the requests and responses of one connection's open calls: two maximum frames.
MOST_HELD_BYTES = 32 * 1024 * 1024


async def serve(connection: Connection, find: Find, permit: Permit) -> None:
    """Answer calls until the connection ends; the handlers still running are cancelled then.

    `find` is asked at every call: a connection outlives the role of the node that answers on it.
    A SwarmError that a handler raises is the caller's answer; any other error is a bug: logged
    here, "internal error" there.  The connection is closed when this returns.
    """
    server = _Server(connection, find, permit)
    try:
        async with asyncio.TaskGroup() as group:
            try:
                await server.read(group)
            finally:
                server.cancel_all()
    finally:
        connection.close()


class _Server:
    """One connection's calls."""

    def __init__(self, connection: Connection, find: Find, permit: Permit) -> None:
        self._connection = connection
        self._find = find
        self._permit = permit
        #: id → the task that answers it
        self._tasks: dict[int, asyncio.Task[None]] = {}
        #: id → credit of a stream
        self._pacers: dict[int, _Pacer] = {}
        #: of open calls: what was asked, and answers that the peer has not read
        self._held_bytes = 0

    async def read(self, group: asyncio.TaskGroup) -> None:
        """Start, cancel and pace calls as the caller says."""
        while True:
            try:
                await self._take(decode_question(await self._connection.receive()), group)
            except (ConnectionError, WireError) as error:
                log.debug(
                    "peer closed its connection",
                    extra={"peer": self._connection.peer, "reason": str(error)},
                )
                return

    async def _take(self, question: Question, group: asyncio.TaskGroup) -> None:
        match question:
            case Call():
                await self._begin(question, group)
            case Cancel(id=call_id):
                if call_id in self._tasks:
                    self._tasks[call_id].cancel()
            case Credit(id=call_id, size_bytes=size_bytes):
                if call_id in self._pacers:
                    self._pacers[call_id].granted(size_bytes)

    def cancel_all(self) -> None:
        """Cancel all open calls."""
        for task in self._tasks.values():
            task.cancel()

    async def _begin(self, call: Call, group: asyncio.TaskGroup) -> None:
        """Answer in a task of its own, or refuse: then nothing more is read before that is sent."""
        if refusal := self._refusal(call):
            await self._tell(error_of(call.id, UnavailableError(refusal)))
            return
        task = group.create_task(self._answer(call))
        self._tasks[call.id] = task
        self._held_bytes += len(call.payload)
        task.add_done_callback(lambda _: self._ended(call))

    def _refusal(self, call: Call) -> str:
        """Why there is no room for it; empty if there is."""
        most = MOST_CALLS if self._connection.peer.node_id else MOST_CALLS_OF_STRANGER
        if len(self._tasks) >= most or call.id in self._tasks:
            return f"{len(self._tasks)} calls are open on this connection"
        # One call always has room, however long it is.
        if self._tasks and self._held_bytes + len(call.payload) > MOST_HELD_BYTES:
            return f"{self._held_bytes} bytes are held for the open calls of this connection"
        return ""

    def _ended(self, call: Call) -> None:
        del self._tasks[call.id]
        self._held_bytes -= len(call.payload)

    async def _answer(self, call: Call) -> None:
        try:
            await self._tell(await self._outcome(call))
        except ConnectionError as error:
            log.debug(
                "could not send an answer", extra={"method": call.method, "reason": str(error)}
            )

    async def _outcome(self, call: Call) -> Reply | End | Error:
        """How the call ends.  Raises ConnectionError if there is nobody to tell any more."""
        try:
            handler = self._permitted(call.method)
            result = handler(self._connection.peer, call.payload)
            if call.is_stream:
                await self._answer_stream(call, result)
                return End(id=call.id)
            return Reply(id=call.id, payload=check_payload(await _once(call.method, result)))
        except SwarmError as error:
            return error_of(call.id, error)
        except ConnectionError:
            raise
        except Exception:
            # The last frame above a handler: its bug must not end its neighbours' calls.
            log.exception(
                "internal error in a call from another node", extra={"method": call.method}
            )
            return error_of(call.id, SwarmError(f"internal error in {call.method}"))

    async def _tell(self, answer: Reply | End | Error) -> None:
        """Returns when the peer has read most of what was sent: until then its call stays open."""
        size_bytes = len(answer.payload) if isinstance(answer, Reply) else 0
        self._held_bytes += size_bytes
        try:
            await self._connection.drain()
            self._connection.send(encode(answer))
            await self._connection.drain()
        finally:
            self._held_bytes -= size_bytes

    async def _answer_stream(
        self, call: Call, items: Awaitable[bytes] | AsyncGenerator[bytes, None]
    ) -> None:
        if not isinstance(items, AsyncGenerator):
            if isinstance(items, Coroutine):
                items.close()
            raise InvalidArgumentError(f"{call.method} answers once, not with a stream")
        pacer = self._pacers[call.id] = _Pacer()
        try:
            async with aclosing(items):
                async for item in items:
                    self._connection.send(encode(Item(id=call.id, payload=check_payload(item))))
                    await self._connection.drain()
                    await pacer.sent(len(item))
        finally:
            del self._pacers[call.id]

    def _permitted(self, method: str) -> Handler:
        self._permit(method, self._connection.peer)
        handler = self._find(method)
        if handler is None:
            raise UnsupportedError(f"this node does not answer {method}")
        return handler


async def _once(method: str, result: Awaitable[bytes] | AsyncGenerator[bytes, None]) -> bytes:
    if isinstance(result, AsyncGenerator):
        raise InvalidArgumentError(f"{method} answers with a stream")
    return await result


class _Pacer:
    """Makes a stream wait for its reader."""

    def __init__(self) -> None:
        self._window = Window()
        self._opened = asyncio.Event()

    def granted(self, size_bytes: int) -> None:
        self._window.granted(size_bytes)
        if self._window.is_open:
            self._opened.set()

    async def sent(self, size_bytes: int) -> None:
        """Count an item; returns when the next may follow."""
        self._window.sent(size_bytes)
        while not self._window.is_open:
            self._opened.clear()
            await self._opened.wait()
