"""Serves `/networks` for both the cluster's networks and the local engine's.

`ClusterNetworks` provides the cluster's networks.  Requests for the others go to the engine.  In
the engine, each cluster network is a bridge, which clients do not see in lists.

A request about the cluster's networks is answered even while the engine is down or hangs.
"""

import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Protocol
from urllib.parse import urlencode

import msgspec

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import Document, answered, merged, read
from swarmd.api.proxy.network_views import Listed, is_bridge, listed, matches, prunable, resolve
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import Filters, filters_text, parse_filters
from swarmd.errors import (
    BadRequestError,
    ConflictError,
    EngineError,
    LockedError,
    NotFoundError,
    NotManagerError,
    NotPermittedError,
    PreconditionError,
    UnavailableError,
    UnsupportedError,
)
from swarmd.linux.clock import SystemClock
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import LAN_DRIVERS
from swarmd.model.networking.devices import NETWORK_LABEL
from swarmd.model.storage.writers import describe_taken_network
from swarmd.ports import Timestamp
from swarmd.wire.codec import decode

_CLOCK = SystemClock()


class ClusterNetworks(Protocol):
    """The cluster's networks.  Methods raise NotManagerError on a node that cannot answer."""

    async def list(self, request: Request) -> Sequence[bytes]:
        """The networks as JSON in the request's API version with `Scope` swarm.

        Those that the request's path or filters cannot mean may be left out.
        """
        ...

    async def create(self, request: Request) -> Response:
        """`POST /networks/create` for a network that belongs to the cluster."""
        ...

    async def remove(self, network_id: str, request: Request) -> Response:
        """Remove a network (204).  Raises PreconditionError while services or tasks use it."""
        ...


class _ConfigFrom(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    network: str = ""


class _CreateRequest(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    name: str = ""
    driver: str = ""
    scope: str = ""
    ingress: bool = False
    config_only: bool = False
    config_from: _ConfigFrom | None = None
    labels: dict[str, str] | None = None


class _PruneResponse(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    networks_deleted: list[str] | None = None


class MergedNetworks:
    """Handlers of `/networks`."""

    def __init__(
        self,
        upstream: Upstream,
        cluster: ClusterNetworks,
        settle: Callable[[], Awaitable[None]],
        now: Callable[[], Timestamp] = _CLOCK.wall,
    ) -> None:
        self._upstream = upstream
        self._cluster = cluster
        #: Waits until the managers know of the containers that were just removed.
        self._settle = settle
        self._now = now

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {
            "network_list": self.list,
            "network_create": self.create,
            "network_prune": self.prune,
            "network_inspect": self.inspect,
            "network_remove": self.remove,
        }

    async def list(self, request: Request) -> Response:
        """List the cluster's networks, then the engine's without swarmd's bridges or duplicates."""
        filters = parse_filters(request.query.get("filters", ""))
        try:
            async with self._upstream.unless_hung():
                answer = await self._upstream.forward(request)
        except EngineError as error:
            if not _is_about_swarm(request, filters):
                advice = "`--filter scope=swarm` lists the swarm's networks without it"
                raise EngineError(error.status, f"{error.message}; {advice}") from error
            networks = listed(await self._cluster.list(request))
            return respond.json([one.document for one in networks if matches(one.seen, filters)])
        if answer.status != HTTPStatus.OK:
            return answer
        cluster = [
            network
            for network in await self._list_cluster_networks(request)
            if matches(network.seen, filters)
        ]
        ids = {network.seen.id for network in cluster}
        local = [
            network
            for network in listed(answered(answer, list[msgspec.Raw]))
            if not (network.is_hidden or network.seen.id in ids or request.rights.stacks)
        ]
        return respond.json([network.document for network in (*cluster, *local)])

    async def inspect(self, request: Request) -> Response:
        """Inspect a network.  For a cluster network, add this engine's containers."""
        if not request.rights.is_root and (match := await self._find_for_limited_caller(request)):
            return respond.json(match.document)
        scope = request.query.get("scope", "")
        try:
            local = [] if scope == "swarm" else await self._list_engine_networks(request)
        except EngineError as error:
            if scope:
                raise
            return respond.json((await self._find_without_engine(request, error)).document)
        in_scope = [network for network in local if scope in ("", network.seen.scope)]
        if scope in ("", "swarm"):
            match = await self._find(request, in_scope)
        else:
            match = await self._find_outside_swarm(request, in_scope)
        if match is None or match.seen.scope != "swarm":
            target = request.target
            if match is not None:
                target = target.replace(request.path, f"/networks/{match.seen.id}", 1)
            return await self._upstream.forward(request, target=target)
        answers = [
            await self._upstream.ask("GET", f"/v{request.version}/networks/{bridge.seen.id}")
            for bridge in local
            if bridge.seen.stands_for == match.seen.id
        ]
        bridges = [
            answered(answer, Document) for answer in answers if answer.status == HTTPStatus.OK
        ]
        if not bridges:
            return respond.json(match.document)
        members = (read(bridge.get("Containers"), Document) or {} for bridge in bridges)
        containers = {key: member for of_bridge in members for key, member in of_bridge.items()}
        document = read(match.document, Document) or {}
        if match.seen.driver != "overlay":
            # Each node creates such a network by itself, so only the engine knows these details.
            cluster_ipam = read(document.get("IPAM"), Document) or {}
            ipam = read(bridges[0].get("IPAM"), Document) or {}
            if options := read(cluster_ipam.get("Options"), dict[str, str]):
                ipam = merged(ipam, Options=options)
            document = merged(document, IPAM=ipam, Options=bridges[0].get("Options"))
        return respond.json(merged(document, Containers=containers))

    async def _find_for_limited_caller(self, request: Request) -> Listed | None:
        """Return the cluster network that a limited caller names.  Raises NotFoundError.

        Return None if the name means one of the engine's networks, and the caller may see it.
        """
        reference = request.params["id"]
        network = resolve(reference, listed(await self._cluster.list(request)))
        may_be_local = request.method == "GET" and not request.rights.stacks
        if network is None and not (
            may_be_local and resolve(reference, await self._list_user_networks(request))
        ):
            raise NotFoundError("network", reference)
        return network

    async def create(self, request: Request) -> Response:
        """Create a cluster or engine network, depending on scope and driver.

        An engine network may not have the name of a cluster network.
        """
        spec = _decode_body(request.body, _CreateRequest)
        if NETWORK_LABEL in (spec.labels or {}):
            raise BadRequestError(f"label {NETWORK_LABEL} is reserved for swarmd: leave it out")
        if (spec.driver, spec.scope) == ("overlay", "local"):
            raise NotPermittedError("cannot downgrade network scope for overlay networks")
        if spec.config_only and spec.driver == "overlay":
            raise UnsupportedError(
                "configuration-only overlay networks are not supported yet: "
                "give each network its options"
            )
        # `docker stack deploy` sends no scope.
        is_stack_network = not spec.scope and NAMESPACE_LABEL in (spec.labels or {})
        is_cluster_network = not spec.config_only and (
            spec.scope == "swarm"
            or spec.ingress
            or spec.driver == "overlay"
            or (is_stack_network and spec.driver in LAN_DRIVERS)
        )
        if is_cluster_network:
            others = await self._list_user_networks(request)
        else:
            others = await self._list_cluster_networks(request)
        if namesake := next((other.seen for other in others if other.seen.name == spec.name), None):
            raise ConflictError(describe_taken_network(spec.name, namesake.labels or {}))
        if not is_cluster_network:
            if not request.rights.is_root:
                raise NotPermittedError(
                    "a network of one node needs the role administer: use the driver overlay"
                )
            return await self._upstream.forward(request)
        config = (spec.config_from or _ConfigFrom()).network
        if config and not any(network.seen.name == config for network in others):
            # Docker also checks this only on the manager.
            return respond.error(404, f'configuration network "{config}" does not exist')
        try:
            return await self._cluster.create(request)
        except NotManagerError as error:
            # Docker answers this one with 403.
            raise NotPermittedError(str(error)) from error

    async def remove(self, request: Request) -> Response:
        """Remove a network from the cluster or the engine, whichever owns it."""
        if request.rights.is_root:
            try:
                network = await self._find(request, await self._list_engine_networks(request))
            except EngineError as error:
                network = await self._find_without_engine(request, error)
        else:
            network = await self._find_for_limited_caller(request)
        if network is None:
            return await self._upstream.forward(request)
        if network.is_hidden:
            raise NotPermittedError(is_bridge(network))
        if network.seen.scope == "swarm":
            with contextlib.suppress(EngineError):  # the managers keep what they last heard
                async with self._upstream.unless_hung():
                    await self._settle()
            return await self._cluster.remove(network.seen.id, request)
        return await self._upstream.forward(request, target=f"/networks/{network.seen.id}")

    async def prune(self, request: Request) -> Response:
        """Remove the unused networks of the engine and the cluster, except swarmd's bridges."""
        filters = parse_filters(request.query.get("filters", ""))
        if filters.get("label!"):
            local = await self._prune_engine(request, filters)
        else:
            filters_sparing_bridges = {**filters, "label!": (NETWORK_LABEL,)}
            query = urlencode({**request.query, "filters": filters_text(filters_sparing_bridges)})
            answer = await self._upstream.forward(request, target=f"{request.path}?{query}")
            if answer.status != HTTPStatus.OK:
                return answer
            local = answered(answer, _PruneResponse).networks_deleted or []
        cluster = await self._prune_cluster(request, filters)
        return respond.json({"NetworksDeleted": [*local, *cluster] or None})

    async def _prune_engine(self, request: Request, filters: Filters) -> Sequence[str]:
        """Remove the engine's unused networks one by one, and return their names.

        The engine's own prune spares only a network that has all labels of `label!`.  With the
        client's label and that of swarmd's bridges, it would spare nothing.
        """
        removed = []
        for seen in prunable(await self._list_engine_networks(request), filters, self._now()):
            answer = await self._upstream.ask("DELETE", f"/v{request.version}/networks/{seen.id}")
            if answer.status == HTTPStatus.NO_CONTENT:  # the engine refuses a network in use
                removed.append(seen.name)
        return removed

    async def _prune_cluster(self, request: Request, filters: Filters) -> Sequence[str]:
        """Remove the cluster's unused networks, and return their names."""
        removed = []
        await self._settle()
        for seen in prunable(await self._list_cluster_networks(request), filters, self._now()):
            try:
                await self._cluster.remove(seen.id, request)
            except PreconditionError, ConflictError:
                continue  # in use
            except NotManagerError:
                break  # a worker lists the networks of its containers, but removes none
            except NotFoundError:
                continue  # another manager was pruned at the same time
            removed.append(seen.name)
        return removed

    async def _find(self, request: Request, local: Sequence[Listed]) -> Listed | None:
        """Return the network that the path names, or None to let the engine report the error."""
        try:
            cluster = listed(await self._cluster.list(request))
        except LockedError as error:
            if request.query.get("scope") == "swarm":
                raise
            if local_network := resolve(request.params["id"], local):
                return local_network
            # Answer 404 although the manager is locked: Compose creates its local networks only
            # after that status.
            raise NotFoundError("network", request.params["id"], hint=str(error)) from error
        except NotManagerError:
            cluster = []
        except UnavailableError:
            # The engine's networks can be found without a leader, but only by an exact name or id.
            # A short prefix of an id could also be the name of a cluster network.
            reference = request.params["id"]
            local_network = resolve(reference, local)
            if local_network is None or reference not in _list_exact_names(local_network):
                raise
            return local_network
        return resolve(request.params["id"], [*cluster, *local])

    async def _find_without_engine(self, request: Request, failure: EngineError) -> Listed:
        """Return the cluster network with exactly that name or id, or raise the engine's `failure`.

        A short prefix of an id could also be the name of one of the engine's networks.
        """
        network = await self._find(request, ())
        if network is None or request.params["id"] not in _list_exact_names(network):
            raise failure
        return network

    async def _find_outside_swarm(self, request: Request, local: Sequence[Listed]) -> Listed | None:
        """Find a network for a request whose `scope` is not `swarm`.

        As in Docker, such a request finds a cluster network by its id, but not by its name.
        """
        reference = request.params["id"]
        return resolve(reference, local) or resolve(
            reference,
            [
                network
                for network in await self._list_cluster_networks(request)
                if network.seen.id.startswith(reference)
            ],
        )

    async def _list_engine_networks(self, request: Request) -> Sequence[Listed]:
        """Return all networks of the engine, including swarmd's bridges."""
        async with self._upstream.unless_hung():
            answer = await self._upstream.ask("GET", f"/v{request.version}/networks")
        return listed(answered(answer, list[msgspec.Raw])) if answer.status == HTTPStatus.OK else []

    async def _list_user_networks(self, request: Request) -> Sequence[Listed]:
        """Return the engine's networks without swarmd's bridges.

        The list is empty while the engine is down, so that cluster networks keep working.
        """
        try:
            return [
                network
                for network in await self._list_engine_networks(request)
                if not network.is_hidden
            ]
        except EngineError:
            return []

    async def _list_cluster_networks(self, request: Request) -> Sequence[Listed]:
        """Return all networks of the cluster.

        The list is empty while the cluster is unavailable, so that standalone containers keep
        working.
        """
        try:
            return listed(await self._cluster.list(request))
        except UnavailableError:
            return []


def _is_about_swarm(request: Request, filters: Filters) -> bool:
    """Whether a list is of use without the engine's networks, as that of a stack's networks is."""
    label_names = (label.partition("=")[0] for label in filters.get("label", ()))
    return (
        request.query.get("local") == "optional"
        or bool(request.rights.stacks)
        or set(filters.get("scope", ())) == {"swarm"}
        or set(filters.get("driver", ())) == {"overlay"}
        or NAMESPACE_LABEL in label_names
    )


def _list_exact_names(network: Listed) -> tuple[str, ...]:
    """Its name, its id, and its id as `network ls` prints it."""
    return network.seen.name, network.seen.id, network.seen.id[:12]


def _decode_body[R: msgspec.Struct](body: bytes, kind: type[R]) -> R:
    """Decode a request's body, or return the defaults if it is invalid.

    The engine or the leader gets the same body, and reports the error.
    """
    try:
        return decode(body, kind)
    except msgspec.DecodeError, UnicodeDecodeError:
        return kind()
