"""Every request about the cluster is answered by the leader, whichever manager was asked.

A follower forwards the request and relays the response.  After a write it waits until it has
applied that write itself, so the client's next request sees it.  Reads are forwarded too.  The
leader answers them once a majority has confirmed its leadership, so they are never stale.  Log
streams from the leader's broker are relayed in the same way.

The manager that receives a request gives it an id.  If there is no leader, or the response was
lost, it retries with the same id, so the request takes effect only once.  A client sees a fail-over
only as a delay.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from functools import partial
from typing import Protocol

import msgspec

from swarmd.api.access.credentials import Credentials
from swarmd.api.access.ownership import scoped
from swarmd.api.cluster import Answered, Call, CallHandler, Cluster
from swarmd.api.message import Handler, Request, Response
from swarmd.defaults import DEPLOYMENT_HEADER
from swarmd.engine.version import ApiVersion
from swarmd.errors import (
    ErrorCode,
    NoLeaderError,
    NotFoundError,
    NotManagerError,
    NotPermittedError,
    OutcomeUnknownError,
    UnavailableError,
    WireError,
)
from swarmd.lib.timeouts import Timeouts
from swarmd.model.ids import RequestID, Version, id_from, id_of
from swarmd.model.user import Caller
from swarmd.ports import Seconds
from swarmd.raft.interface import Witness
from swarmd.store.sequencer import Write, nothing
from swarmd.wire.packed import pack, unpack

#: The timeout of a request (swarmkit's swarmRequestTimeout).
REQUEST_S: Seconds = 20.0
#: The shorter timeout that applies while there is no leader (swarmkit: 10 ticks).
LEADERLESS_S: Seconds = 10.0
#: Pause between checks for a leader; elections take a few tenths of a second.
RETRY_S: Seconds = 0.1
_ROLE_CHECK_INTERVAL_S = 1.0
#: A long response travels between managers in chunks of this size.
PIECE_BYTES = 256 * 1024
#: The headers that handlers read.  No others are forwarded to the leader.
HEADERS = ("content-type", "user-agent", "x-registry-auth", DEPLOYMENT_HEADER)
#: A client that retries can set its own request id here.  Requests with one id take effect once.
REQUEST_ID_HEADER = "x-swarmd-request-id"

#: The routes that a manager answers itself if there is no leader.  Locked managers need the unlock
#: key before they can elect a leader, and the list of problems must report a lost quorum.
ALONE = frozenset({"swarm_unlock_key", "problem_list"})

#: An empty write that precedes a read.  It confirms that this manager still leads: otherwise
#: another leader may already have accepted newer writes.
_READ_BARRIER = Write(request_id=RequestID(""), principal="", decide=nothing)

#: Reads that use POST because their arguments do not fit in a query.
READS = frozenset({"plan", "stack_homes", "whatif"})

#: The kind of the NotFoundError that a leader raises if a newer manager forwards an unknown route.
_HANDLER_KIND = "handler"
_OLD_LEADER = "the leader's swarmd is too old for this request: upgrade all managers"
_DEMOTED = "This node is not a swarm manager any more. Run this command on a manager."

_NOT_ANSWERED = (
    "the swarm's leader did not answer in time. Make sure more than half of the managers are "
    "online, then try again"
)
_NOT_CONFIRMED = (
    "the managers did not confirm this in time: it may have been carried out, or may be later. "
    "Make sure more than half of the managers are online, and check the result before you try "
    "again"
)


class ForwardedRequest(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """A request on its way from a follower to the leader."""

    #: The name of the request's handler.
    name: str
    request_id: RequestID
    method: str
    target: str
    params: Mapping[str, str]
    version: tuple[int, int]
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes
    principal: str
    origin: str
    #: Always set: a leader of 0.6 otherwise puts no first chunk into `ForwardedResponse`.
    takes_body: bool = False
    #: The forwarding manager's Raft id and term.  They count as its confirmation that the receiver
    #: still leads, for this request only.
    witness: Witness | None = None
    #: None for the socket's owner.
    caller: Caller | None = None

    def __repr__(self) -> str:
        return f"ForwardedRequest({self.name}, {self.restored()})"

    def restored(self) -> Request:
        """Rebuild the `Request` for the handler."""
        return Request(
            method=self.method,
            target=self.target,
            params=self.params,
            version=ApiVersion(*self.version),
            query=self.query,
            headers=self.headers,
            body=self.body,
            principal=self.principal,
            origin=self.origin,
            caller=self.caller,
        )


class ForwardedResponse(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The first item of the leader's response.  Further items carry the rest of the body."""

    status: int
    headers: Mapping[str, str]
    #: The forwarding manager responds once it has applied this index.  0 if nothing was written.
    index: Version
    #: Whether the body has no known length, and is to be passed on as it comes.
    is_stream: bool
    #: The first chunk of the body.
    body: bytes = b""


class Leadership(Protocol):
    """What the forwarder needs to know about Raft, and its connection to the leader."""

    def is_leader(self) -> bool:
        """Whether this manager is the leader and has caught up with the log."""
        ...

    async def ask_leader(self, payload: bytes, *, is_write: bool) -> AsyncGenerator[bytes]:
        """Call `Forwarder.serve` on the leader, and return its stream.

        Raises NoLeaderError if no leader is known, and UnavailableError if it does not answer.
        Reading the stream can raise these too, and any error of `serve`.
        """
        ...

    def witness(self) -> Witness | None:
        """This manager's Raft id and current term."""
        ...

    def is_confirmed_by(self, witness: Witness) -> bool:
        """Whether this leader may answer a forwarded read without asking other managers.

        `witness` is the Raft id and term of the manager that has forwarded the read.
        """
        ...

    def announce_commit(self) -> None:
        """As leader, tell the followers of the last commit without delay."""
        ...

    async def wait_applied(self, index: Version) -> None:
        """Returns when the entry at `index` is applied here (`Store.wait_for`)."""
        ...


class Forwarder:
    """Runs handlers on the leader, forwarding the request if that is another node."""

    def __init__(
        self, cluster: Cluster, leadership: Leadership, parts: Mapping[str, CallHandler]
    ) -> None:
        self._cluster = cluster
        self._leadership = leadership
        #: The handlers by name.
        self._call_handlers = parts
        self._credentials = Credentials()
        self._timeouts = Timeouts(REQUEST_S)

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by name, each wrapped so that it runs on the leader."""
        return {name: partial(self.run, name) for name in self._call_handlers}

    async def run(self, name: str, request: Request) -> Response:
        """Run the handler called `name` on the leader, and return its response.

        Raises the handler's error, or NoLeaderError, OutcomeUnknownError or UnavailableError if no
        leader answered in time.
        """
        try:
            return await self._run_on_leader(name, request)
        except UnavailableError:
            if name not in ALONE or request.caller is not None:
                raise
            # No leader has answered, so answer from this manager's own state.
            return await self._call_handlers[name](Call(self._cluster, request, RequestID("")))

    async def _run_on_leader(self, name: str, request: Request) -> Response:
        self._cluster.require_manager()
        is_write = _is_write(name, request)
        request_id = self._request_id(name, request) if is_write else RequestID("")
        try:
            with self._timeouts.start():
                answered = await self._retry_until_answered(
                    lambda: self._ask(name, request, request_id), is_write=is_write
                )
        except (TimeoutError, OutcomeUnknownError) as error:
            if is_write:
                raise OutcomeUnknownError(_NOT_CONFIRMED) from error
            raise UnavailableError(_NOT_ANSWERED) from error
        return answered.response

    def _request_id(self, name: str, request: Request) -> RequestID:
        client_id = request.header(REQUEST_ID_HEADER)
        if not client_id:
            return RequestID(id_of(self._cluster.token(16)))
        # Two clients may both number their requests from 1, so the id includes the principal.
        return RequestID(id_from("request", request.principal, name, client_id))

    async def _retry_until_answered(
        self, ask: Callable[[], Awaitable[Answered]], *, is_write: bool
    ) -> Answered:
        """Retry while there is no leader.

        Once the answer to a write was lost, its outcome stays unknown whatever error follows.
        """
        loop = asyncio.get_running_loop()
        give_up_at = loop.time() + LEADERLESS_S
        unknown_outcome: OutcomeUnknownError | None = None
        while True:
            try:
                return await ask()
            except UnavailableError as error:
                if is_write and isinstance(error, OutcomeUnknownError):
                    unknown_outcome = error
                if not _is_retryable(error) or loop.time() >= give_up_at:
                    raise unknown_outcome or error from None
            await asyncio.sleep(RETRY_S)

    async def _ask(self, name: str, request: Request, request_id: RequestID) -> Answered:
        if self._leadership.is_leader():
            return await self._answer_locally(name, request, request_id)
        try:
            answered = await self._forward_to_leader(name, request, request_id)
        except NotFoundError as error:
            if error.kind == _HANDLER_KIND:
                error.args = (_OLD_LEADER,)  # stays a 404, so clients try an older call
                error.code = ErrorCode.TOO_OLD
            raise
        except NotPermittedError as error:
            if error.code is ErrorCode.NODE_DEMOTED:  # this manager was refused, not its client
                raise NotManagerError(_DEMOTED) from error
            raise
        if answered.index:
            await self._await_applied(answered.index)
        return answered

    async def _await_applied(self, index: Version) -> None:
        """Wait until a write is applied on this node.

        A manager that the write demoted may never apply it, so the role is checked regularly.
        """
        while True:
            try:
                async with asyncio.timeout(_ROLE_CHECK_INTERVAL_S):
                    await self._leadership.wait_applied(index)
            except TimeoutError:
                continue
            except NotManagerError:
                pass  # the leader has confirmed the write, and this node answers no more reads
            return

    async def _answer_locally(
        self, name: str, request: Request, request_id: RequestID, witness: Witness | None = None
    ) -> Answered:
        if not _is_write(name, request):
            is_leadership_confirmed = witness and self._leadership.is_confirmed_by(witness)
            if not is_leadership_confirmed:
                await self._cluster.write(_READ_BARRIER)
        if request.caller is not None:
            request = self._authorize(name, request, request_id)
        call = Call(self._cluster, request, request_id)
        response = await self._call_handlers[name](call)
        return Answered(response=response, index=call.index)

    def _authorize(self, name: str, request: Request, request_id: RequestID) -> Request:
        """Verify the caller's token, and return the request scoped to an object that it may see.

        Raises SwarmError otherwise.
        """
        assert request.caller is not None
        view = self._cluster.view()
        self._credentials.verify(view.cluster, request.caller, view.time)
        try:
            return scoped(view, name, request)
        except NotFoundError:
            if view.answered(request_id) is None:
                raise
            # This is a retry of a committed write, and gets the first attempt's answer even if the
            # object is gone.  The empty id keeps the handler from finding any other object.
            return msgspec.structs.replace(request, params={**request.params, "id": ""})

    async def _forward_to_leader(
        self, name: str, request: Request, request_id: RequestID
    ) -> Answered:
        forwarded = ForwardedRequest(
            name=name,
            request_id=request_id,
            method=request.method,
            target=request.target,
            params=request.params,
            version=(request.version.major, request.version.minor),
            query=request.query,
            headers={key: request.headers[key] for key in HEADERS if key in request.headers},
            body=request.body,
            principal=request.principal,
            origin=request.origin,
            takes_body=True,
            witness=self._leadership.witness(),
            caller=request.caller,
        )
        is_write = _is_write(name, request)
        items = await self._leadership.ask_leader(pack(forwarded), is_write=is_write)
        try:
            head = unpack(await _read_first(items), ForwardedResponse)
            if head.is_stream:
                return _build_answer(head, items)
            body = b"".join([head.body, *[piece async for piece in items]])
        except BaseException:
            await items.aclose()
            raise
        await items.aclose()
        return _build_answer(head, body)

    async def serve(self, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer a forwarded request on the leader: yield a ForwardedResponse, then the body.

        Raises NoLeaderError, or the handler's error, which reaches the follower unchanged.
        """
        forwarded = unpack(payload, ForwardedRequest)
        if not self._leadership.is_leader():
            raise NoLeaderError
        if forwarded.name not in self._call_handlers:
            raise NotFoundError(_HANDLER_KIND, forwarded.name)
        answered = await self._answer_locally(
            forwarded.name, forwarded.restored(), forwarded.request_id, forwarded.witness
        )
        if answered.index:
            self._leadership.announce_commit()
        response = answered.response
        whole_body = b""
        if isinstance(response.body, bytes):
            whole_body = response.body
        yield pack(
            ForwardedResponse(
                status=response.status,
                headers=response.headers,
                index=answered.index,
                is_stream=not isinstance(response.body, bytes),
                body=whole_body[:PIECE_BYTES],
            )
        )
        for offset in range(PIECE_BYTES, len(whole_body), PIECE_BYTES):
            yield whole_body[offset : offset + PIECE_BYTES]
        if not isinstance(response.body, bytes):
            async with contextlib.aclosing(response.body) as pieces:
                async for piece in pieces:
                    yield piece


def _is_write(name: str, request: Request) -> bool:
    return request.method not in ("GET", "HEAD") and name not in READS


def _is_retryable(error: UnavailableError) -> bool:
    """Whether the error means that no leader answered, and not that the leader refused."""
    return isinstance(error, NoLeaderError | OutcomeUnknownError) or type(error) is UnavailableError


async def _read_first(items: AsyncGenerator[bytes]) -> bytes:
    async for item in items:
        return item
    raise WireError("the leader's answer to a forwarded request is empty")


def _build_answer(head: ForwardedResponse, body: bytes | AsyncGenerator[bytes]) -> Answered:
    response = Response(status=head.status, headers=head.headers, body=body)
    return Answered(response=response, index=head.index)
