"""The handlers' interface to the daemon, and the context of one request.

The daemon implements `Cluster`.  The handlers of a `Call` run on the leader: `leader.Forwarder`
sends their requests there.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Protocol
from urllib.parse import unquote

import msgspec

from swarmd.api.message import Request, Response
from swarmd.defaults import DEPLOYMENT_HEADER, MESSAGE_CHARS
from swarmd.errors import BadRequestError
from swarmd.kept_logs.gather import Gathering
from swarmd.kept_logs.query import Query
from swarmd.lib.golang import nanoseconds
from swarmd.model.assignment import LogBatch, LogOptions
from swarmd.model.deployment.project import Source
from swarmd.model.deployment.stack import AtomicState
from swarmd.model.ids import NodeID, RequestID, Version
from swarmd.model.log_position import LogProgress
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.task import Task
from swarmd.model.user import Rights
from swarmd.ports import CertificateFacts, Timestamp
from swarmd.ports.dns_zones import DnsZones
from swarmd.ports.notifier import Notifier
from swarmd.ports.registries import Registries
from swarmd.stacks.recording import Author, Remarks
from swarmd.store.entry import Change
from swarmd.store.sequencer import Write
from swarmd.store.view import View
from swarmd.wire.node import ManagerStatus
from swarmd.wire.swarm import InitRequest, JoinRequest, Standing
lazy from swarmd.api.access.writes import check_changes
lazy from swarmd.api.writes.policies import apply_policies
lazy from swarmd.dispatcher.control.work_queue import WorkQueue
lazy from swarmd.health.find import Found

#: Computes a request's changes from a view and the cluster time; raises SwarmError to refuse.
type Decide = Callable[[View, Timestamp], Sequence[Change]]
#: Selects from a view the tasks whose logs a client wants to read.
type SelectTasks = Callable[[View], Iterable[Task]]


class Cluster(Protocol):
    """The swarm as this node knows it."""

    @property
    def registries(self) -> Registries:
        """This node's client for registries and credential helpers."""
        ...

    @property
    def notifier(self) -> Notifier:
        """This node's client for the receivers of notifications."""
        ...

    @property
    def dns_zones(self) -> DnsZones:
        """This node's client for DNS providers."""
        ...

    def standing(self) -> Standing:
        """This node's swarm status and role, read from memory."""
        ...

    def require_manager(self) -> None:
        """Raise NotManagerError (texts in `wire.errors`) unless this node is a usable manager."""
        ...

    def view(self) -> View:
        """The committed state.  Managers only."""
        ...

    def root_facts(self) -> CertificateFacts:
        """Details of the root certificate that currently signs.  Managers only."""
        ...

    async def write(self, write: Write) -> Version:
        """Commit a write, as `Store.write` does.  Raises NoLeaderError except on the leader."""
        ...

    async def wait_applied(self, index: Version) -> None:
        """Wait until `view` includes the entry at `index`.  Managers only."""
        ...

    def manager_statuses(self) -> Mapping[NodeID, ManagerStatus]:
        """Managers as this node sees them; only the leader sees them all."""
        ...

    def silent_nodes(self) -> Sequence[NodeID]:
        """The nodes that are not down, and have not reported to this leader.  Leader only."""
        ...

    def fork_work(self, view: View) -> WorkQueue | None:
        """See `ControlLoop.fork_work`.  None unless this node leads."""
        ...

    async def problems(self) -> Found:
        """Return the swarm's current problems.  Leader only."""
        ...

    async def measure_clock_offset(self) -> int:
        """See `Timekeeper.measure_offset`.  Leader only."""
        ...

    async def hand_over(self, to: NodeID | None) -> NodeID:
        """Transfer leadership, to `to` if given, and return the new leader.  Leader only.

        Raises NoLeaderError, or ConflictError with the reason if this node remains the leader.
        """
        ...

    def networks_here(self) -> Sequence[PlaneNetwork]:
        """The cluster networks on this node.  Works on workers too."""
        ...

    def token(self, size_bytes: int) -> bytes:
        """Unguessable bytes (`Random.token`)."""
        ...

    async def reach_ca(self, url: str, root: str) -> None:
        """See `Signers.reach`.  `root` verifies the external CA's certificate.  Managers only."""
        ...

    async def ask_ca(self, url: str, root: str, body: bytes) -> bytes:
        """See `Signers.ask`.  Managers only."""
        ...

    async def init(self, request: InitRequest) -> NodeID:
        """Create a swarm, and return once this node is its leader.

        The request's addresses are not resolved yet.  A node that is already in a swarm recovers
        that swarm without the lost managers.
        """
        ...

    async def join(self, request: JoinRequest) -> None:
        """Join a swarm, and return once this node has its certificate and is active."""
        ...

    async def unlock(self, key: bytes) -> None:
        """Start the locked node, and return once it is active or waits for other managers.

        Raises WrongKeyError, and ConflictError if it is not locked.
        """
        ...

    async def leave(self) -> None:
        """Stop all tasks and delete identity and state.  The caller checks that this is safe."""
        ...

    def read_logs(
        self, select: SelectTasks, options: LogOptions, progress: LogProgress
    ) -> AsyncGenerator[LogBatch]:
        """Yield the agents' log batches until closed (`LogBroker.read`).  Leader only.

        Yields at least one batch a second, possibly empty, so that the reader can check for
        changes.  Raises NoLeaderError when this manager loses leadership.
        """
        ...

    async def search_logs(self, query: Query, caller: str) -> Gathering:
        """Prepare a search of the nodes' logs for the caller of this name.  See `Gatherer.begin`."""
        ...


class Call:
    """One request on the leader: what was asked, by whom, and what it wrote."""

    def __init__(self, cluster: Cluster, request: Request, request_id: RequestID) -> None:
        self.cluster = cluster
        self.request = request
        #: The id stays the same when the request is retried after an unknown outcome.
        self.request_id = request_id
        #: The log index at which the write is visible, or 0 if nothing was written.
        self.index = Version(0)
        #: The author of the revision that the write creates if it changes a stack.
        self.author = _author(request)
        self.remarks = Remarks(source=_read_source(request) if self.author.deployment else "")

    @property
    def view(self) -> View:
        """Committed state, as of now."""
        return self.cluster.view()

    @property
    def rights(self) -> Rights:
        """What the caller may do and see."""
        return self.request.rights

    def permitted(self, view: View, changes: Sequence[Change], now: Timestamp) -> Sequence[Change]:
        """Return the changes if the caller may make them.  Raises NotPermittedError."""
        return check_changes(view, changes, now, self.request.caller)

    async def write(self, decide: Decide) -> None:
        """Commit the changes from `decide`.

        A call may write only once, because its request id identifies the write.
        """
        assert not self.index, "a request is one write"

        def with_revisions(view: View, now: Timestamp) -> Sequence[Change]:
            changes = self.permitted(view, decide(view, now), now)
            return apply_policies(
                view, changes, now, self.author, self.request.caller, self.remarks
            )

        write = Write(
            request_id=self.request_id, principal=self.author.principal, decide=with_revisions
        )
        self.index = await self.cluster.write(write)

    async def time(self) -> Timestamp:
        """Return the leader's current cluster time.

        A view only has the time of its last change.  The store passes the current time to each
        write, so this method submits a write that changes nothing.
        """
        times: list[Timestamp] = []

        def note_time(_view: View, now: Timestamp) -> Sequence[Change]:
            times.append(now)
            return ()

        await self.cluster.write(Write(request_id=RequestID(""), principal="", decide=note_time))
        return times[-1]


def _read_source(request: Request) -> str:
    """Return the `Source` that the deployment header names, or an empty string."""
    if not ((header := request.header(DEPLOYMENT_HEADER)) and request.rights.may_deploy):
        return ""
    terms = {term.strip() for term in header.split(";")}
    return next((source.value for source in Source if f"source={source}" in terms), "")


def _author(request: Request) -> Author:
    """Return who made the request ("uid=0@unix"), with the options of its deployment header.

    docs/reference/api.md describes the header.
    """
    principal = f"{request.principal}@{request.origin}"
    if not (header := request.header(DEPLOYMENT_HEADER)):
        return Author(principal)
    deployment, *option_texts = (part.strip() for part in header.split(";"))
    options = {
        name: unquote(value) for name, _, value in (part.partition("=") for part in option_texts)
    }
    if len(options.get("message", "")) > MESSAGE_CHARS:
        raise BadRequestError(f"the message has more than {MESSAGE_CHARS} characters: shorten it")
    try:
        timeout = max(0, nanoseconds(options.get("timeout", "0")))
    except ValueError as error:
        raise BadRequestError(f"timeout of the deployment: {error}") from error
    if options.get("atomic") or ("atomic" in options and not deployment):
        raise BadRequestError('write an atomic deployment as "ID; atomic", without a value')
    atomic = AtomicState.SENDING if "atomic" in options else None
    return Author(
        principal,
        deployment,
        message=options.get("message", ""),
        atomic=atomic,
        timeout=timeout,
        is_guarded="guarded" in options,
        is_expiring="expiring" in options,
    )


#: Answers a call on the leader; raises SwarmError for every refusal.
type CallHandler = Callable[[Call], Awaitable[Response]]


class Answered(msgspec.Struct, frozen=True, kw_only=True):
    """A response, and the log index at which its effects are visible."""

    response: Response
    index: Version
