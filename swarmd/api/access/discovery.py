"""Answers the requests on the read-only API socket that tasks with `--api discover` get.

A request is reduced to a `Question`. A node answers questions about its own engine itself, and a
worker passes questions about the cluster to a manager. The manager does not trust the worker: it
checks the question again, and redacts the answer.

If no manager can be reached, the answer is an error. A reverse proxy that uses the socket then
keeps its routes, whereas an incomplete list would make it drop them.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncGenerator, Mapping
from http import HTTPStatus
from typing import Protocol
from urllib.parse import urlencode

import msgspec

from swarmd.api import respond, routes
from swarmd.api.access.pacing import Pacer
from swarmd.api.access.redaction import redacted
from swarmd.api.dispatch import RequestRouter
from swarmd.api.leader import PIECE_BYTES, REQUEST_S
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import Document, answered, merged, read
from swarmd.api.proxy.network_views import Listed, Seen, listed, matches, resolve
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import filters_text, parse_filters
from swarmd.engine.version import ApiVersion
from swarmd.errors import (
    BadRequestError,
    NotFoundError,
    NotPermittedError,
    UnavailableError,
)
from swarmd.model.containers.container_options import options_of
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.ports import Peer
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack
from swarmd.wire.swarm import Standing

#: The routes that only a manager can answer.
_CLUSTER_ROUTES = frozenset(
    f"{noun}_{verb}" for noun in ("service", "task", "node") for verb in ("list", "inspect")
)
_NODE_ROUTES = ("ping", "version", "info", "container_list", "container_inspect")
ROUTES = frozenset({*_CLUSTER_ROUTES, *_NODE_ROUTES, "network_list", "network_inspect", "events"})
_PATTERNS = {route.name: route.pattern for route in routes.ROUTES if route.name in ROUTES}
#: The query parameters that are kept.  Others are dropped, such as `size`, for which the engine
#: reads all files of a container.
_QUERY_KEYS = ("filters", "all", "limit", "since", "until", "status", "scope", "insertDefaults")
#: A name that matches this cannot lead the engine to another path.
_NAME = re.compile(r"\w[\w.-]*", re.ASCII)
_CALLER = Caller(name="task", rights=Rights(role=UserRole.DISCOVER))
#: The maximum number of open calls from one node, including streams.
_MAX_CALLS = 64
#: The timeout for asking a manager, which is longer than the manager waits for its leader.
_MANAGER_TIMEOUT_S = REQUEST_S + 5


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """All that is kept of a task's request."""

    route: str
    version: tuple[int, int]
    id: str = ""
    query: Mapping[str, str] = {}

    def request(self) -> Request:
        """The request for the handler.  Raises BadRequestError."""
        pattern = _PATTERNS[self.route]
        if "{id}" in pattern and not _NAME.fullmatch(self.id):
            raise BadRequestError(f"invalid name or id {self.id!r}")
        query = {key: self.query[key] for key in _QUERY_KEYS if key in self.query}
        return Request(
            method="GET",
            target=pattern.replace("{id}", self.id) + (f"?{urlencode(query)}" if query else ""),
            params={"id": self.id},
            version=ApiVersion(*self.version),
            query=query,
            principal=_CALLER.name,
            caller=_CALLER,
        )


class Swarm(Protocol):
    """What `Discovery` needs from the daemon."""

    def standing(self) -> Standing:
        """See `Cluster`."""
        ...

    def view(self) -> View:
        """See `Cluster`."""
        ...

    def discover(self, payload: bytes) -> AsyncGenerator[bytes]:
        """Call `Discovery.serve` on a manager.  Raises what that raises, or UnavailableError."""
        ...


class Discovery:
    """Answers this node's tasks with `answer`, and other nodes with `serve`."""

    def __init__(
        self, front: RequestRouter, swarm: Swarm, upstream: Upstream, networks: Handler
    ) -> None:
        self._front = front
        self._swarm = swarm
        self._upstream = upstream
        #: The handler that lists the cluster's networks, and raises if it cannot.
        self._networks = networks
        #: The rate limiter for each node that asks, by node id.
        self._pacers: dict[str, Pacer] = {}

    async def answer(self, question: Question) -> Response:
        """Answer a task's question on one of `ROUTES`.  Raises SwarmError."""
        match question.route:
            case "info":
                return _as_active(await self._answer_locally(question))
            case "network_list":
                return await self._network_list(question)
            case "network_inspect":
                return await self._network(question)
            case "events" if not self._swarm.standing().is_manager:
                return await self._events(question)
            case route if route in _CLUSTER_ROUTES:
                return await self._ask_cluster(question)
            case _:
                return await self._answer_locally(question)

    async def _answer_locally(self, question: Question) -> Response:
        return await self._front.answer(question.route, question.request())

    async def _network_list(self, question: Question) -> Response:
        filters = parse_filters(question.query.get("filters", ""))
        local_answer = await self._answer_locally(question)
        if local_answer.status != HTTPStatus.OK:
            return local_answer
        local = [
            network
            for network in listed(answered(local_answer, list[msgspec.Raw]))
            if network.seen.scope != "swarm"
        ]
        shared = [
            network
            for network in await self._cluster_networks(question)
            if matches(network.seen, filters)
        ]
        return respond.json([network.document for network in (*shared, *local)])

    async def _network(self, question: Question) -> Response:
        local_answer = await self._answer_locally(question)
        if local_answer.status == HTTPStatus.OK and answered(local_answer, Seen).scope != "swarm":
            return local_answer
        network = resolve(question.id, await self._cluster_networks(question))
        if network is None:
            raise NotFoundError("network", question.id)
        return respond.json(network.document)

    async def _cluster_networks(self, question: Question) -> list[Listed]:
        answer = await self._ask_cluster(Question(route="network_list", version=question.version))
        return listed(answered(answer, list[msgspec.Raw]))

    async def _events(self, question: Question) -> Response:
        """Stream this engine's events together with the cluster's.

        Past events are in order within each of the two sources, but not across them.
        """
        local_answer = await self._answer_locally(question)
        if isinstance(local_answer.body, bytes) or not _wants_cluster_events(question):
            return local_answer
        cluster_answer = await self._ask_cluster(question)
        if isinstance(cluster_answer.body, bytes):
            return cluster_answer
        all_events = _interleave(
            local_answer.body, cluster_answer.body, is_endless=not question.query.get("until")
        )
        return msgspec.structs.replace(local_answer, body=all_events)

    async def _ask_cluster(self, question: Question) -> Response:
        if self._swarm.standing().is_manager:
            return await self._answer_as_manager(question)
        async with contextlib.AsyncExitStack() as stack:
            items = self._swarm.discover(pack(question))
            stack.push_async_callback(items.aclose)
            try:
                async with asyncio.timeout(_MANAGER_TIMEOUT_S):
                    status = unpack(await anext(items, b""), int)
                    if status != HTTPStatus.OK or question.route != "events":
                        body = b"".join([piece async for piece in items])
                        return respond.encoded(body, status=status)
            except TimeoutError:
                raise UnavailableError("the manager did not answer in time: try again") from None
            stack.pop_all()
            return respond.stream(items, "application/json")

    async def _answer_as_manager(self, question: Question) -> Response:
        """Answer from the cluster's state alone, revealing nothing about this manager's engine."""
        if question.route == "network_list":
            networks = await self._networks(question.request())
            return await redacted(question.route, networks, with_labels=True)
        if question.route == "events":
            filters = {**parse_filters(question.query.get("filters", "")), "scope": ("swarm",)}
            question = msgspec.structs.replace(
                question,
                query={**question.query, "filters": filters_text(filters)},
                version=self._upstream.facts.default,
            )
        elif question.route not in _CLUSTER_ROUTES:
            raise NotPermittedError(f"a node may not ask a manager for {question.route}")
        return await self._answer_locally(question)

    async def serve(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer another node's `Question`: yield the status, then the body in chunks.

        Raises SwarmError.
        """
        self._check_peer(peer)
        pacer = self._pacers.setdefault(peer.node_id, Pacer())
        question = unpack(payload, Question)
        with pacer.holding(_MAX_CALLS):
            response = await pacer.answer(lambda: self._answer_as_manager(question))
            yield pack(int(response.status))
            if isinstance(body := response.body, bytes):
                for at in range(0, len(body), PIECE_BYTES):
                    yield body[at : at + PIECE_BYTES]
                return
            async with contextlib.aclosing(body):
                async for lines in body:
                    self._check_peer(peer)
                    yield lines

    def _check_peer(self, peer: Peer) -> None:
        view = self._swarm.view()
        tasks = view.tasks_on(peer.node_id).values()
        if not any(task.is_wanted and options_of(view.spec_of(task)).api for task in tasks):
            raise NotPermittedError("no task with --api discover is meant to run on this node")


def _as_active(info: Response) -> Response:
    """Report the node state `pending`, which follows a restart of swarmd, as `active`.

    Caddy drops all services for a minute if it sees `pending`.
    """
    document = answered(info, Document)
    swarm = read(document.get("Swarm"), Document) or {}
    if read(swarm.get("LocalNodeState"), str) != "pending":
        return info
    return respond.json(merged(document, Swarm=merged(swarm, LocalNodeState="active")))


def _wants_cluster_events(question: Question) -> bool:
    filters = parse_filters(question.query.get("filters", ""))
    types = set(filters.get("type") or ("service",))
    return "swarm" in (filters.get("scope") or ("swarm",)) and types != {"container"}


async def _interleave(*streams: AsyncGenerator[bytes], is_endless: bool) -> AsyncGenerator[bytes]:
    """Yield the chunks of all streams as they come.

    With `is_endless`, the end of any stream ends the result, so that the client connects again.
    """

    def next_of(stream: AsyncGenerator[bytes]) -> asyncio.Future[bytes]:
        return asyncio.ensure_future(anext(stream, b""))  # noqa: TID251 - no group can span a yield

    reads = {next_of(stream): stream for stream in streams}
    try:
        while reads:
            done, _ = await asyncio.wait(reads, return_when=asyncio.FIRST_COMPLETED)
            for reading in done:
                stream = reads.pop(reading)
                if chunk := reading.result():
                    yield chunk
                    reads[next_of(stream)] = stream
                elif is_endless:
                    return
    finally:
        for reading in reads:
            reading.cancel()
        await asyncio.gather(*reads, return_exceptions=True)  # noqa: TID251 - as above
        for stream in streams:
            await stream.aclose()
