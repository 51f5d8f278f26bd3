"""The agent's client of the leader's dispatcher, over the calls between nodes."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

from swarmd.errors import NoLeaderError, UnavailableError, WireError
from swarmd.lib.tasks import expire
from swarmd.model.assignment import (
    STAYS_UP,
    Assignments,
    Heartbeat,
    LogBatch,
    LogReceipt,
    LogSubscription,
    PayloadData,
    PayloadRequest,
    SessionMessage,
    SessionRequest,
    StatusReport,
)
from swarmd.model.node import NodeDescription
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds
from swarmd.wire.packed import pack, unpack

#: The timeout of an ordinary call.
CALL_S: Seconds = 5.0
#: The longer timeout of a report, which waits for a commit, and of a payload of up to a megabyte.
SLOW_CALL_S: Seconds = 20.0


class RpcDispatcher:
    """Implements `agent.dispatcher.DispatcherClient` for the manager at one address."""

    def __init__(self, links: ConnectionPool, address: str) -> None:
        self._links = links
        self.address = address
        self._is_given_up = False
        #: Whether the manager has answered that it is not the leader.
        self.is_follower = False
        #: The timeout of the current wait for the session's next message.  It never expires unless
        #: `give_up` is called.
        self._receive_timeout: asyncio.Timeout | None = None

    async def open(self, request: SessionRequest) -> AsyncGenerator[SessionMessage]:
        """See `DispatcherClient`.  Also raises UnavailableError after `give_up`."""
        items = self._links.stream(self.address, methods.SESSION, pack(request))
        try:
            async with aclosing(items):
                while (item := await self._receive_next(items)) is not None:
                    yield unpack(item, SessionMessage)
        except NoLeaderError:
            self.is_follower = True
            raise

    async def _receive_next(self, items: AsyncGenerator[bytes]) -> bytes | None:
        now = asyncio.get_running_loop().time()
        deadline = now if self._is_given_up else None
        try:
            async with asyncio.timeout_at(deadline) as self._receive_timeout:
                return await anext(items, None)
        except TimeoutError:
            if not self._is_given_up:
                raise
            raise UnavailableError(f"{self.address} was given up") from None
        finally:
            self._receive_timeout = None

    def give_up(self) -> None:
        """End the session at once, even during a hanging read, because the manager is dead."""
        self._is_given_up = True
        expire(self._receive_timeout)

    async def assignments(self, session_id: str) -> AsyncGenerator[Assignments]:
        """See `DispatcherClient`."""
        payload = session_id.encode()
        async for item in self._links.stream(self.address, methods.ASSIGNMENTS, payload):
            yield unpack(item, Assignments)

    async def log_subscriptions(self, session_id: str) -> AsyncGenerator[LogSubscription]:
        """See `DispatcherClient`."""
        payload = session_id.encode()
        async for item in self._links.stream(self.address, methods.LOG_SUBSCRIPTIONS, payload):
            yield unpack(item, LogSubscription)

    async def heartbeat(self, beat: Heartbeat) -> bool:
        """See `DispatcherClient`."""
        return await self._call(methods.HEARTBEAT, pack(beat)) == STAYS_UP

    async def goodbye(self, beat: Heartbeat) -> None:
        """See `DispatcherClient`."""
        await self._call(methods.GOODBYE, pack(beat))

    async def report(self, report: StatusReport) -> None:
        """See `DispatcherClient`."""
        await self._call(methods.REPORT, pack(report), SLOW_CALL_S)

    async def payload(self, request: PayloadRequest) -> PayloadData:
        """See `DispatcherClient`."""
        answer = await self._call(methods.PAYLOAD, pack(request), SLOW_CALL_S)
        return unpack(answer, PayloadData)

    async def describe(self, description: NodeDescription) -> None:
        """See `DispatcherClient`."""
        await self._call(methods.DESCRIBE, pack(description), SLOW_CALL_S)

    async def publish_logs(self, batch: LogBatch) -> LogReceipt:
        """See `DispatcherClient`."""
        # There is no timeout, because the reader may pause their pager.
        answer = await self._call(methods.PUBLISH_LOGS, pack(batch), None)
        try:
            return LogReceipt(answer)
        except ValueError as error:
            raise WireError("the leader's answer to a batch of logs is no receipt") from error

    async def close(self) -> None:
        """Do nothing: the connection belongs to the node, which uses it for other calls."""

    async def _call(self, method: str, payload: bytes, timeout_s: Seconds | None = CALL_S) -> bytes:
        return await self._links.call(self.address, method, payload, timeout_s=timeout_s)
