"""Opens the agent's session with the leader, keeps it alive and reopens it.

Any failure ends the whole session: a change of leader, a broken connection, a refused call.  After
a pause the agent opens a new session with the manager that `connect` finds.  Meanwhile the worker,
which decides the next step for each task, continues with its current assignments; containers keep
running without a session.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable

import msgspec

from swarmd.agent.assigned import Taken
from swarmd.agent.dispatcher import SESSION_ENDS, DispatcherClient
from swarmd.agent.logs import LogServer
from swarmd.agent.waiting import SteadyClock, closing, first_end
from swarmd.agent.worker import Worker
from swarmd.config import AgentConfig
from swarmd.errors import ErrorCode, NotPermittedError, UnavailableError
from swarmd.lib.backoff import Backoff
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import expire
from swarmd.model.assignment import (
    Heartbeat,
    PayloadData,
    PayloadRequest,
    SessionMessage,
    SessionRequest,
    StatusReport,
    StatusUpdate,
)
from swarmd.model.faults import NodeHealth
from swarmd.model.ids import TaskID
from swarmd.model.node import NodeDescription
from swarmd.ports import Random, Timestamp

log = logging.getLogger(__name__)

#: The maximum number of statuses in a session request.  The others follow in a report.
_MAX_STATUSES_IN_REQUEST = 500


#: The node counts as removed for this long after a manager has last refused it.  The flag must
#: expire: if all other managers are lost later, a removed manager has the last copy of the swarm's
#: state, and must be allowed to recover the swarm from it.
_REMOVAL_EXPIRY_NS = 120 * 10**9

#: Connects to the leader, or raises an error that says why there is none.
Connect = Callable[[], Awaitable[DispatcherClient]]


class NodeView(msgspec.Struct, frozen=True, kw_only=True):
    """The callbacks through which a session queries and notifies its node."""

    describe: Callable[[], NodeDescription]
    is_engine_reachable: Callable[[], bool]
    #: called when the leader has answered, with the time at which it was asked
    on_answer: Callable[[Timestamp], None] = lambda _: None
    check_health: Callable[[], NodeHealth | None] = lambda: None
    #: returns the value of `Heartbeat.is_stopping`
    is_stopping: Callable[[], bool] = lambda: False
    #: called instead of `on_answer` if the answer was `STAYS_UP`
    on_stays_up: Callable[[Timestamp], None] = lambda _: None


class _Session:
    """One session, from its first message to its end."""

    def __init__(self, client: DispatcherClient, message: SessionMessage) -> None:
        self.client = client
        #: the newest message; it sets the heartbeat period
        self.message = message

    @property
    def id(self) -> str:
        return self.message.session_id


class SessionLoop:
    """Keeps a session as long as there is a leader."""

    def __init__(
        self,
        worker: Worker,
        connect: Connect,
        node: NodeView,
        logs: LogServer,
        config: AgentConfig,
    ) -> None:
        self._worker = worker
        self._connect = connect
        self._node = node
        self._logs = logs
        self._config = config
        #: ring this to have the queued task statuses reported
        self.reports = Bell()
        #: ring this to have a heartbeat sent at once, as when the engine's health has changed
        self.health = Bell()
        #: ring this when the node's description may have changed, to have it sent again
        self.facts = Bell()
        #: whether a manager said recently that this node was removed from the swarm
        self.is_removed = False
        self._current: _Session | None = None
        self._retry_wakeup = Bell()
        #: set while the agent waits for a manager's first response
        self._handshake_timeout: asyncio.Timeout | None = None

    def manager_heard(self) -> None:
        """Retry at once, because an unreachable manager is reachable again.

        Otherwise both TCP retransmissions and the agent's own retries would wait for their backoff.
        """
        self._retry_wakeup.ring()
        expire(self._handshake_timeout)

    async def run(
        self,
        random: Random,
        clock: SteadyClock,
        *,
        on_session: Callable[[SessionMessage], None],
        on_assigned: Callable[[], None],
    ) -> None:
        """Keep a session until cancelled.  Calls `on_assigned` after applying assignments."""
        backoff = self._make_backoff(random)
        removed_at = 0
        while True:
            started_at = clock.now()
            self._retry_wakeup = Bell()
            try:
                failure = await self._run_session(random, clock, on_session, on_assigned)
            except SESSION_ENDS as error:
                failure = error
            if isinstance(failure, NotPermittedError) and failure.code is ErrorCode.NODE_REMOVED:
                self.is_removed = True
                removed_at = clock.now()
            elif clock.now() - removed_at > _REMOVAL_EXPIRY_NS:
                self.is_removed = False
            if clock.now() - started_at > self._config.retry_most_s * 1e9:
                backoff.reset()
            pause_s = backoff.next_s()
            log.info(
                "no session with the leader, trying again",
                extra={
                    "reason": str(failure) if failure else "the manager ended it",
                    "pause_s": pause_s,
                },
            )
            if await self._retry_wakeup.wait(pause_s):
                backoff.reset()

    async def goodbye(self) -> None:
        """Tell the leader that the agent is stopping and intends to come back; best effort."""
        if self._current is None:
            return
        try:
            async with asyncio.timeout(self._config.manager_call_s):
                await self._current.client.goodbye(self._make_heartbeat(self._current))
        except SESSION_ENDS as error:
            log.info(
                "could not notify the leader that swarmd is stopping", extra={"reason": str(error)}
            )

    async def payload(self, task_id: TaskID, kind: str, payload_id: str) -> PayloadData:
        """Fetch a task's secret or config.  Raises UnavailableError, or as `DispatcherClient`."""
        if self._current is None:
            raise UnavailableError("this node has no session with a manager")
        request = PayloadRequest(
            session_id=self._current.id, task_id=task_id, kind=kind, id=payload_id
        )
        return await self._current.client.payload(request)

    async def _run_session(
        self,
        random: Random,
        clock: SteadyClock,
        on_session: Callable[[SessionMessage], None],
        on_assigned: Callable[[], None],
    ) -> Exception | None:
        """Open and run one session, and return the error that ended it, if any."""
        client = await self._await_handshake(self._connect())
        try:
            queued = self._worker.outbox.take(_MAX_STATUSES_IN_REQUEST)
            request = SessionRequest(
                description=self._node.describe(),
                engine_reachable=self._node.is_engine_reachable(),
                interrupted=tuple(
                    _to_wall_clock(update, clock)
                    for update in queued
                    if update.status.is_interrupted
                ),
                health=self._node.check_health(),
            )
            sent_at = clock.now()
            async with closing(client.open(request)) as stream:
                message = await self._await_handshake(anext(stream, None))
                if message is None:
                    raise UnavailableError("the manager ended the session at once")
                session = self._current = _Session(client, message)
                self.is_removed = False
                log.info(
                    "opened a session with the leader",
                    extra={"session": session.id, "term": message.term},
                )
                self._node.on_answer(sent_at)
                on_session(message)
                return await first_end(
                    self._follow_messages(session, stream, on_session),
                    self._send_heartbeats(session, clock),
                    self._follow_assignments(session, random, clock, on_assigned),
                    self._report_statuses(session, clock),
                    self._send_descriptions(session, request.description),
                    self._logs.run(client, session.id),
                    expected=SESSION_ENDS,
                )
        finally:
            self._current = None
            await client.close()

    async def _await_handshake[T](self, response: Awaitable[T]) -> T:
        """Await a manager's first response, with a timeout that `manager_heard` can expire."""
        try:
            async with asyncio.timeout(self._config.manager_call_s) as self._handshake_timeout:
                return await response
        finally:
            self._handshake_timeout = None

    async def _follow_messages(
        self,
        session: _Session,
        stream: AsyncIterator[SessionMessage],
        on_session: Callable[[SessionMessage], None],
    ) -> None:
        async for message in stream:
            session.message = message
            # The message may be the leader's liveness check, so send a heartbeat at once.
            self.health.ring()
            on_session(message)

    async def _send_heartbeats(self, session: _Session, clock: SteadyClock) -> None:
        while True:
            await self.health.wait(session.message.heartbeat_period_s)
            sent_at = clock.now()
            async with asyncio.timeout(self._config.manager_call_s):
                stays_up = await session.client.heartbeat(self._make_heartbeat(session))
            if stays_up:
                self._node.on_stays_up(sent_at)
            else:
                self._node.on_answer(sent_at)

    def _make_heartbeat(self, session: _Session) -> Heartbeat:
        return Heartbeat(
            session_id=session.id,
            engine_reachable=self._node.is_engine_reachable(),
            health=self._node.check_health(),
            is_stopping=self._node.is_stopping(),
        )

    async def _follow_assignments(
        self,
        session: _Session,
        random: Random,
        clock: SteadyClock,
        on_assigned: Callable[[], None],
    ) -> None:
        """Apply the stream of assignments, and reopen it for a complete set after a gap."""
        backoff = self._make_backoff(random)
        while True:
            async with closing(session.client.assignments(session.id)) as stream:
                async for message in stream:
                    result = self._worker.assign(message, clock.now())
                    if result is Taken.GAP:
                        break
                    if result is Taken.STALE:
                        raise UnavailableError(f"a leader of term {message.term} was deposed")
                    on_assigned()
                else:
                    return
            log.warning(
                "missed an assignment, asking for all of them", extra={"session": session.id}
            )
            await asyncio.sleep(backoff.next_s())

    async def _report_statuses(self, session: _Session, clock: SteadyClock) -> None:
        """Send the queued statuses whenever the first of them is due."""
        outbox = self._worker.outbox
        while True:
            due_s = clock.until(outbox.due_at)
            if due_s is None or due_s > 0:
                await self.reports.wait(due_s)
                continue
            updates = outbox.take(self._config.report_most)
            images = outbox.images()
            converted = tuple(_to_wall_clock(update, clock) for update in updates)
            report = StatusReport(session_id=session.id, updates=converted, images=images)
            async with asyncio.timeout(self._config.manager_call_s):
                await session.client.report(report)
            outbox.acknowledge(updates, images)

    async def _send_descriptions(self, session: _Session, last_sent: NodeDescription) -> None:
        while True:
            await self.facts.wait(self._config.describe_s)
            description = self._node.describe()
            if description != last_sent:
                async with asyncio.timeout(self._config.manager_call_s):
                    await session.client.describe(description)
                last_sent = description

    def _make_backoff(self, random: Random) -> Backoff:
        return Backoff(
            random.uniform, first_s=self._config.retry_first_s, most_s=self._config.retry_most_s
        )


def _to_wall_clock(update: StatusUpdate, clock: SteadyClock) -> StatusUpdate:
    """Convert the update's timestamp to wall-clock time, which users read."""
    timestamp = clock.as_shown(update.status.timestamp)
    if timestamp == update.status.timestamp:
        return update
    status = msgspec.structs.replace(update.status, timestamp=timestamp)
    return msgspec.structs.replace(update, status=status)
