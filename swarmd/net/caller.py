"""The calling end of RPC on one Connection.

    async with RpcConnection(connection) as rpc:
        answer = await rpc.call("node.heartbeat", payload, timeout_s=5)

One task reads the connection and delivers the answers.  It lives as long as the `async with` block,
or as `run()` for an owner that has its own TaskGroup.  When the connection ends, every open call
fails, and so does every later one.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from types import TracebackType
from typing import Self, assert_never

from swarmd.errors import OutcomeUnknownError, UnavailableError, WireError
from swarmd.net.rpc import (
    Answer,
    Calls,
    End,
    Error,
    Item,
    Reading,
    Reply,
    decode_answer,
    encode,
    raised_by,
)
from swarmd.ports import Connection, Peer, Seconds

#: How a call ends: with an answer, or with the reason why there will be none.
Outcome = Reply | Error | str


class RpcConnection:
    """Makes RPC calls over `connection`, which it owns."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._calls = Calls()
        #: The future of each open call, by the call's id.
        self._waiting: dict[int, asyncio.Future[Outcome]] = {}
        #: The unread items of each open stream, by the call's id.
        self._streams: dict[int, _Stream] = {}
        #: Why the connection has ended, or None while it is open.
        self._end_reason: str | None = None
        self._reader: asyncio.Task[None] | None = None
        self._is_retired = False

    @property
    def peer(self) -> Peer:
        """The identity of the other end."""
        return self._connection.peer

    @property
    def is_open(self) -> bool:
        """Whether calls can still be made.  Once the connection has ended, a new one is needed."""
        return self._end_reason is None

    async def __aenter__(self) -> Self:
        self._reader = asyncio.get_running_loop().create_task(self.run())
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        assert self._reader is not None
        self.close()
        self._reader.cancel()
        await asyncio.wait([self._reader])
        if not self._reader.cancelled():
            self._reader.result()

    async def run(self) -> None:
        """Deliver answers to callers until the connection ends; all open calls then fail."""
        reason = "the connection was given up"
        try:
            while True:
                answer = decode_answer(await self._connection.receive())
                if self._calls.answered(answer):
                    self._deliver(answer)
        except (ConnectionError, WireError) as error:
            reason = str(error)
        finally:
            self._connection.close()
            self._end(reason)

    def close(self) -> None:
        """Close the connection and fail all open calls.  Idempotent."""
        self._connection.close()
        self._end("the connection was closed at this end")

    def retire(self) -> None:
        """Close the connection after its last open call.  Callers must not start another."""
        self._is_retired = True
        if not (self._waiting or self._streams):
            self.close()

    async def call(
        self, method: str, payload: bytes, *, timeout_s: Seconds | None, is_write: bool = False
    ) -> bytes:
        """Call `method` and return its answer.

        Without `timeout_s`, waits while the connection lives.

        Raises what the handler raised.  Without an answer it raises UnavailableError, or
        OutcomeUnknownError for a write that may have arrived.  A timeout or cancellation also
        cancels the handler.
        """
        self._check_open()
        call = self._calls.begin(method, payload, is_stream=False)
        waiter: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting[call.id] = waiter
        self._connection.send(encode(call))
        try:
            async with asyncio.timeout(timeout_s):
                outcome = await waiter
        except TimeoutError:
            outcome = f"none within {timeout_s} s"
        finally:
            del self._waiting[call.id]
            self._forget(call.id)
        match outcome:
            case Reply(payload=payload):
                return payload
            case Error():
                raise raised_by(outcome, is_from_manager=self.peer.role == "manager")
            case reason:
                raise _make_no_answer_error(method, reason, is_write=is_write)

    async def stream(self, method: str, payload: bytes) -> AsyncGenerator[bytes]:
        """Yield a stream's items until its handler ends.  Raises its error, or UnavailableError.

        Closing the generator early (`contextlib.aclosing`) cancels the handler.
        """
        self._check_open()
        call = self._calls.begin(method, payload, is_stream=True)
        stream = _Stream()
        self._streams[call.id] = stream
        flow_control = Reading(call.id)
        self._connection.send(encode(call))
        try:
            while isinstance(item := await stream.next(), bytes):
                yield item
                if (credit := flow_control.taken(len(item))) is not None:
                    self._connection.send(encode(credit))
        finally:
            del self._streams[call.id]
            self._forget(call.id)
        match item:
            case End():
                return
            case Error():
                raise raised_by(item, is_from_manager=self.peer.role == "manager")
            case reason:
                raise _make_no_answer_error(method, reason, is_write=False)

    def _check_open(self) -> None:
        if self._end_reason is not None:
            raise UnavailableError(self._end_reason)

    def _deliver(self, answer: Answer) -> None:
        waiter = self._waiting.get(answer.id)
        stream = self._streams.get(answer.id)
        match answer:
            case Item(payload=payload):
                assert stream is not None
                stream.add(payload)
            case End():
                assert stream is not None
                stream.end(answer)
            case Error() if stream is not None:
                stream.end(answer)
            case Reply() | Error():
                assert waiter is not None
                if not waiter.done():
                    waiter.set_result(answer)
            case _:
                assert_never(answer)

    def _forget(self, call_id: int) -> None:
        cancel = self._calls.cancel(call_id)
        if cancel is not None and self._end_reason is None:
            self._connection.send(encode(cancel))
        if self._is_retired:
            self.retire()

    def _end(self, reason: str) -> None:
        if self._end_reason is not None:
            return
        self._end_reason = reason
        for waiter in self._waiting.values():
            if not waiter.done():
                waiter.set_result(reason)
        for stream in self._streams.values():
            stream.end(reason)


class _Stream:
    """The unread items of one stream, which are bounded by the credit that was granted."""

    def __init__(self) -> None:
        self._items: deque[bytes] = deque()
        #: How the stream ended: normally, with the handler's error, or with a local reason.
        self._end_reason: End | Error | str | None = None
        self._changed = asyncio.Event()

    def add(self, item: bytes) -> None:
        self._items.append(item)
        self._changed.set()

    def end(self, how: End | Error | str) -> None:
        if self._end_reason is None:
            self._end_reason = how
            self._changed.set()

    async def next(self) -> bytes | End | Error | str:
        """Wait for the next item, and return it or how the stream ended."""
        while not self._items:
            if self._end_reason is not None:
                return self._end_reason
            self._changed.clear()
            await self._changed.wait()
        return self._items.popleft()


def _make_no_answer_error(method: str, reason: str, *, is_write: bool) -> UnavailableError:
    error_class = OutcomeUnknownError if is_write else UnavailableError
    return error_class(f"no answer to {method}: {reason}")
