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

#: A handler answers with one payload, or with a stream of them.
Handler = Callable[[Peer, bytes], Awaitable[bytes] | AsyncGenerator[bytes]]
#: Returns the current handler of a method, or None if this node does not answer it now.
Find = Callable[[str], Handler | None]
#: Raises NotPermittedError if the peer may not call the method.
Permit = Callable[[str, Peer], None]

#: The limit on a node's open calls.  It has one session and a few writes, and for each of the
#: swarm's 512 log readers perhaps a forwarded request and a wait for room.
MOST_CALLS = 2048
#: A peer without a certificate only requests the root certificate or joins.
MOST_CALLS_OF_STRANGER = 8
#: Limit for the requests and responses of one connection's open calls: two maximum frames.
MOST_HELD_BYTES = 32 * 1024 * 1024


async def serve(connection: Connection, find: Find, permit: Permit) -> None:
    """Answer calls until the connection ends, and then cancel the handlers that still run.

    `find` is called for every call, because the node's role may change while the connection lasts.
    A SwarmError that a handler raises is sent to the caller.  Any other error is a bug, which is
    logged here and reported to the caller as "internal error".  The connection is closed when this
    returns.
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
        #: The task that answers each open call, by the call's id.
        self._tasks: dict[int, asyncio.Task[None]] = {}
        #: The flow control of each open stream, by the call's id.
        self._pacers: dict[int, _Pacer] = {}
        #: The bytes of the open calls' requests, and of the answers that the peer has not read.
        self._held_bytes = 0

    async def read(self, group: asyncio.TaskGroup) -> None:
        """Start, cancel and pace calls as the caller says."""
        while True:
            try:
                await self._dispatch(decode_question(await self._connection.receive()), group)
            except (ConnectionError, WireError) as error:
                log.debug(
                    "peer closed its connection",
                    extra={"peer": self._connection.peer, "reason": str(error)},
                )
                return

    async def _dispatch(self, question: Question, group: asyncio.TaskGroup) -> None:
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
        """Start a task for the call, or refuse it.  Reading pauses until a refusal has been sent."""
        if refusal := self._find_refusal(call):
            await self._send_answer(error_of(call.id, UnavailableError(refusal)))
            return
        task = group.create_task(self._answer(call))
        self._tasks[call.id] = task
        self._held_bytes += len(call.payload)
        task.add_done_callback(lambda _: self._on_call_ended(call))

    def _find_refusal(self, call: Call) -> str:
        """Return why there is no room for the call, or "" if there is."""
        max_calls = MOST_CALLS if self._connection.peer.node_id else MOST_CALLS_OF_STRANGER
        if len(self._tasks) >= max_calls or call.id in self._tasks:
            return f"{len(self._tasks)} calls are open on this connection"
        # A single call always has room, however large it is.
        if self._tasks and self._held_bytes + len(call.payload) > MOST_HELD_BYTES:
            return f"{self._held_bytes} bytes are held for the open calls of this connection"
        return ""

    def _on_call_ended(self, call: Call) -> None:
        del self._tasks[call.id]
        self._held_bytes -= len(call.payload)

    async def _answer(self, call: Call) -> None:
        try:
            await self._send_answer(await self._run_handler(call))
        except ConnectionError as error:
            log.debug(
                "could not send an answer", extra={"method": call.method, "reason": str(error)}
            )

    async def _run_handler(self, call: Call) -> Reply | End | Error:
        """Run the handler, and return the final message.  Raises ConnectionError if the peer is gone."""
        try:
            handler = self._get_permitted_handler(call.method)
            result = handler(self._connection.peer, call.payload)
            if call.is_stream:
                await self._answer_stream(call, result)
                return End(id=call.id)
            payload = await _await_reply(call.method, result)
            return Reply(id=call.id, payload=check_payload(payload))
        except SwarmError as error:
            return error_of(call.id, error)
        except ConnectionError:
            raise
        except Exception:
            # Catch everything here, so that a bug in one handler does not end the other calls.
            log.exception(
                "internal error in a call from another node", extra={"method": call.method}
            )
            return error_of(call.id, SwarmError(f"internal error in {call.method}"))

    async def _send_answer(self, answer: Reply | End | Error) -> None:
        """Send an answer, and keep its call open until the peer has read most of what was sent."""
        size_bytes = len(answer.payload) if isinstance(answer, Reply) else 0
        self._held_bytes += size_bytes
        try:
            await self._connection.drain()
            self._connection.send(encode(answer))
            await self._connection.drain()
        finally:
            self._held_bytes -= size_bytes

    async def _answer_stream(
        self, call: Call, items: Awaitable[bytes] | AsyncGenerator[bytes]
    ) -> None:
        if not isinstance(items, AsyncGenerator):
            if isinstance(items, Coroutine):
                items.close()
            raise InvalidArgumentError(f"{call.method} answers once, not with a stream")
        pacer = _Pacer()
        self._pacers[call.id] = pacer
        try:
            async with aclosing(items):
                async for item in items:
                    self._connection.send(encode(Item(id=call.id, payload=check_payload(item))))
                    await self._connection.drain()
                    await pacer.sent(len(item))
        finally:
            del self._pacers[call.id]

    def _get_permitted_handler(self, method: str) -> Handler:
        self._permit(method, self._connection.peer)
        handler = self._find(method)
        if handler is None:
            raise UnsupportedError(f"this node does not answer {method}")
        return handler


async def _await_reply(method: str, result: Awaitable[bytes] | AsyncGenerator[bytes]) -> bytes:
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
        """Count an item, and wait until the next one may be sent."""
        self._window.sent(size_bytes)
        while not self._window.is_open:
            self._opened.clear()
            await self._opened.wait()
