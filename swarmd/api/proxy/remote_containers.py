"""Routes requests to a container's node, so that `docker exec web.2 sh` works on any manager.

The local engine is asked first, so a local container's name wins over all others.  A request for a
remote container goes to that node's swarmd, and the response is returned unchanged.  Start, stop
and remove requests go only to the local engine, because the swarm controls its tasks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from http import HTTPStatus
from typing import Protocol
from urllib.parse import quote, unquote

import msgspec

from swarmd.api.message import Response
from swarmd.api.proxy import container_lookup as lookup
from swarmd.api.proxy.documents import answered
from swarmd.api.proxy.upstream import Upstream
from swarmd.errors import ConflictError, EngineError, SwarmError
from swarmd.model.ids import NodeID
from swarmd.store.find import find_container
from swarmd.store.view import View

#: The calls that are forwarded to a container on another node.
_REMOTE_CALLS = frozenset(
    ("archive", "attach", "changes", "exec", "export", "json", "logs", "resize", "stats", "top")
)
#: What `docker inspect` asks the engine for, if no container has the name.
_ENGINE_OBJECTS = {"image": "/images/{}/json", "network": "/networks/{}", "volume": "/volumes/{}"}
#: How long to wait for another node to report its API versions.
_VERSION_TIMEOUT_S = 15.0
#: The length of a container's full id.
_FULL_ID_CHARS = 64
#: The maximum number of remembered container ids, and of exec ids.
_MAX_REMEMBERED = 4096
#: The size limit for the responses of other nodes that are parsed here: versions and exec ids.
_MAX_BYTES = 32 * 1024


class _CreatedExec(msgspec.Struct, frozen=True):
    """The answer to `exec`."""

    id: str = msgspec.field(name="Id")


class Swarm(Protocol):
    """What `RemoteContainers` needs from the daemon."""

    def view(self) -> View:
        """Committed state.  Raises NotManagerError."""
        ...

    def own_id(self) -> NodeID:
        """This node's id."""
        ...

    async def inventory(self) -> lookup.Inventory:
        """The standalone containers of the other nodes.  Raises NotManagerError."""
        ...


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """Where to send a request about a container."""

    #: The path without version and query.  It names the container by its id.
    path: str
    #: The API of the container's node, or None if the container is on this node.
    upstream: Upstream | None = None
    #: The container's node, if the request creates an exec instance there.  Later requests give
    #: only the exec id, so the node has to be remembered.
    command_at: NodeID | None = None
    #: The task's id, if the request creates an exec instance in a task on another node.
    task_id: str = ""


class RemoteContainers:
    """Routes requests to the node that has a container, until `close`."""

    def __init__(
        self, here: Upstream, swarm: Swarm, socket_of: Callable[[NodeID], Awaitable[str]]
    ) -> None:
        self._local_engine = here
        self._swarm = swarm
        self._socket_of = socket_of
        self._nodes: dict[NodeID, Upstream] = {}
        self._opening = asyncio.Lock()
        #: The full ids of this host's containers, including removed ones.
        self._local_ids: dict[str, None] = {}
        #: The node of each exec instance that was created on another node.
        self._exec_nodes: dict[str, NodeID] = {}

    async def find(self, path: str) -> Target | None:
        """Where to send a request; None if it needs no rerouting.

        `path` is percent-encoded, without version and query.
        """
        noun, *rest = path.removeprefix("/").split("/")
        if len(rest) < 2 or noun not in ("containers", "exec"):
            return None
        reference = unquote(rest[0])
        if noun == "exec":
            node_id = self._exec_nodes.get(reference)
            if node_id is None:
                return None
            return Target(path=path, upstream=await self._connect_to_node(node_id))
        if rest[1] not in _REMOTE_CALLS or not reference:
            return None
        return await self._find(reference, rest[1:])

    async def _find(self, reference: str, call_segments: Sequence[str]) -> Target | None:
        try:
            view = self._swarm.view()
        except SwarmError:
            return None  # this node is not a manager, so it knows only its own containers
        try:
            if reference in self._local_ids or await self._is_local(reference):
                return None
        except EngineError:
            # The name may be a local container's, so only tasks are looked up.
            match = lookup.of_task(find_container(view, reference))
        else:
            match = await self._resolve(view, reference)
            if match is None and (advice := lookup.task_advice(view, reference)):
                raise _make_not_found_error(reference, advice)
        if match is None:
            return None
        path = "/".join(("", "containers", quote(match.container_id, safe=""), *call_segments))
        if match.node_id == self._swarm.own_id():
            return Target(path=path)
        command_at = match.node_id if call_segments[0] == "exec" else None
        task = find_container(view, reference) if command_at and match.is_task else None
        upstream = await self.api_of(match.node_id)
        task_id = task.id if task else ""
        return Target(path=path, upstream=upstream, command_at=command_at, task_id=task_id)

    async def api_of(self, node_id: NodeID | None) -> Upstream:
        """Return the API that answers for a node's containers.  None stands for this node."""
        if node_id is None or node_id == self._swarm.own_id():
            return self._local_engine
        node = self._swarm.view().nodes().get(node_id)
        release = node.description.engine.engine_version if node and node.description else ""
        return await self._connect_to_node(node_id, release)

    def local_task(self, container: str) -> str:
        """Return the id of this node's task that a reference means, or "" if none is known."""
        try:
            task = find_container(self._swarm.view(), container)
        except SwarmError:
            return ""
        return task.id if task and task.node_id == self._swarm.own_id() else ""

    async def _resolve(self, view: View, reference: str) -> lookup.Match | None:
        if lookup.is_task_name(view, reference):
            return lookup.of_task(find_container(view, reference))
        inventory = await self._swarm.inventory()
        matches = lookup.matches(view, inventory, reference)
        if not matches:
            if inventory.silent:
                raise _make_not_found_error(reference, lookup.silence(view, inventory))
            return None
        if len(matches) == 1 and matches[0].is_task:
            return matches[0]
        # `docker inspect` tries containers first, and other kinds only after a 404.
        if kind := lookup.other_kind(view, reference) or await self._engine_kind(reference):
            advice = f"Use the container's id: {lookup.describe(view, matches)}"
            raise _make_not_found_error(
                reference, f"On this manager, that name means the {kind}. {advice}"
            )
        return lookup.choose(view, inventory, reference, matches)

    async def _engine_kind(self, reference: str) -> str:
        for kind, path in _ENGINE_OBJECTS.items():
            answer = await self._local_engine.ask("GET", path.format(quote(reference, safe="")))
            if answer.status == HTTPStatus.OK:
                return kind
        return ""

    async def _is_local(self, reference: str) -> bool:
        answer = await self._local_engine.ask(
            "GET", f"/containers/{quote(reference, safe='')}/json"
        )
        if answer.status == HTTPStatus.NOT_FOUND:
            return False
        # Only a full id is remembered: a name or a prefix may later mean another container.
        if len(reference) == _FULL_ID_CHARS:
            _remember(self._local_ids, reference, None)
        return True

    async def _connect_to_node(self, node_id: NodeID, release: str = "") -> Upstream:
        """Return a node's API.

        `release` is the engine version that the node has last reported.  If it differs from the one
        that was seen on this API, the supported API versions are fetched again.
        """
        async with self._opening:
            upstream = self._nodes.get(node_id)
            if upstream is None:
                upstream = Upstream(await self._socket_of(node_id), _MAX_BYTES)
                await upstream.open()
                self._nodes[node_id] = upstream
        if not upstream.facts.server or release not in upstream.facts.server:
            await upstream.refresh(_VERSION_TIMEOUT_S)
        return upstream

    def remember(self, there: Target, answer: Response) -> None:
        """Record the node of a new exec instance, because later requests give only its id."""
        if there.command_at is not None and answer.status == HTTPStatus.CREATED:
            created = answered(answer, _CreatedExec)
            if self._exec_nodes.get(created.id, there.command_at) != there.command_at:
                raise ConflictError("the container's node answered with another node's exec id")
            _remember(self._exec_nodes, created.id, there.command_at)

    async def close(self) -> None:
        """Ends all requests under way."""
        for upstream in self._nodes.values():
            await upstream.close()


def _make_not_found_error(reference: str, why: str) -> EngineError:
    """Make a 404 whose message begins like the engine's, because clients match on that."""
    return EngineError(HTTPStatus.NOT_FOUND, f"No such container: {reference}. {why}")


def _remember[T](entries: dict[str, T], key: str, value: T) -> None:
    """Add an entry, and evict the oldest if there is no room."""
    while len(entries) >= _MAX_REMEMBERED:
        del entries[next(iter(entries))]
    entries[key] = value
