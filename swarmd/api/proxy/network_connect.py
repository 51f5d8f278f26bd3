"""Connects standalone containers to networks: `docker run --network`, `docker network connect`.

A standalone (plain) container is one that is no task. The engine handles its own networks. For a
cluster network, the node first gets an address from a manager. The node then asks the engine to
connect the container to the local bridge that implements the network. The `wishes` are the network
settings that the client's request contains.
"""

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Protocol
from urllib.parse import quote

import msgspec

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import answered
from swarmd.api.proxy.network_views import Listed, is_bridge, listed, resolve
from swarmd.api.proxy.upstream import Upstream
from swarmd.errors import InvalidArgumentError, LockedError, NotFoundError, NotPermittedError
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.networking.devices import engine_name
from swarmd.model.networking.segments import clear_text_problem, without_segment
from swarmd.model.networking.standalone import Attached
from swarmd.wire.standalone import (
    ConnectWishes,
    connect_body,
    connect_wishes,
    create_body,
    create_wishes,
    has_settings,
    wished_address,
)
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

#: The prefix of Docker's errors about a container's networks.
_NOT_SET_UP = "failed to set up container networking"
#: A part of the engine's error for a container that is already in the network.
_ALREADY_CONNECTED = b"already exists in network"
#: Matches the engine's name for one of swarmd's bridges.
_BRIDGE = re.compile(re.escape(engine_name(NetworkID(""))) + r"([a-z0-9]+)(\.\d+)?")


class PlainNode(Protocol):
    """What the node does for a standalone container."""

    async def attach(
        self, network: str, *, identity: str = "", container_id: str = "", address: str = ""
    ) -> Attached:
        """Reserve addresses in a cluster network until `release`.

        Raises NotFoundError if there is no such network, NotPermittedError if it is not attachable,
        and other SwarmErrors.
        """
        ...

    async def endpoints(self, identity: TaskID, network_ids: Sequence[NetworkID]) -> TaskNetworks:
        """Wait until the container's networks are set up here, and return its endpoints."""
        ...

    def release(self, identity: TaskID) -> None:
        """End the reservation from `attach`, once the engine has answered."""
        ...

    async def settle(self) -> None:
        """Report this node's standalone containers to the managers now, if they are reachable."""
        ...

    @property
    def networks(self) -> Sequence[PlaneNetwork]:
        """The cluster networks on this node."""
        ...


class _Config(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    labels: dict[str, str] | None = None


class _Settings(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    networks: dict[str, msgspec.Raw] | None = None


class _State(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    running: bool = True


class _Inspected(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str = ""
    name: str = ""
    config: _Config = _Config()
    state: _State = _State()
    network_settings: _Settings = _Settings()

    @property
    def networks(self) -> list[str]:
        """The engine's names of its networks."""
        return list(self.network_settings.networks or ())


#: Connects the container to a cluster network, or disconnects it.
_Change = Callable[[Request, PlainNode, _Inspected, ConnectWishes], Awaitable[Response]]


class Attaching:
    """Handlers for `/containers/create` and for network connect and disconnect."""

    def __init__(self, upstream: Upstream, node: Callable[[], PlainNode | None]) -> None:
        self._upstream = upstream
        #: Returns None while this machine is in no swarm.  Raises LockedError on a locked manager.
        self._get_node = node

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {
            "container_create": self.create,
            "network_connect": self.connect,
            "network_disconnect": self.disconnect,
        }

    async def settle(self) -> None:
        """Report to the managers now, so that they know of containers that were just removed."""
        try:
            node = self._get_node()
        except LockedError:
            return  # it reports once it is unlocked
        if node is not None:
            await node.settle()

    async def create(self, request: Request) -> Response:
        """Create a container in the engine, with a manager's addresses for cluster networks."""
        wishes = create_wishes(request.body)
        custom_networks = [
            name
            for name in wishes.networks
            if name not in PREDEFINED_NETWORKS and not name.startswith("container:")
        ]
        cluster_names = await self._list_unknown_to_engine(request, custom_networks)
        if not cluster_names or (node := self._get_node()) is None:
            return await self._upstream.forward(request)
        attached: dict[str, Attached] = {}
        identity = TaskID("")
        try:
            for name in cluster_names:
                address = wished_address(wishes.ends.get(name, {}))
                try:
                    attached[name] = await node.attach(name, identity=identity, address=address)
                except NotFoundError as error:
                    # A client would read a 404 as a missing image, and pull it.
                    return respond.error(500, f"{_NOT_SET_UP}: {_describe_not_found(name, error)}")
                except NotPermittedError as error:
                    raise NotPermittedError(f"{_NOT_SET_UP}: {error}") from error
                identity = attached[name].id
            ids = [endpoint.network_id for endpoint in attached.values()]
            networks = await node.endpoints(identity, ids)
            endpoints = {
                name: _find_endpoint(networks, endpoint.network_id)
                for name, endpoint in attached.items()
            }
            joined = [
                endpoints[name].network if name in endpoints else name for name in custom_networks
            ]
            await self._check_encryption(request, joined)
            version = (request.version.major, request.version.minor)
            body = create_body(wishes, endpoints, networks, version)
            return _with_network_names(await self._upstream.forward(request, body=body), node)
        finally:
            if identity:
                node.release(identity)

    async def connect(self, request: Request) -> Response:
        """Connect an existing container, with a manager's address for a cluster network."""
        if self._encrypted_segments() and (name := connect_wishes(request.body).container):
            inspection = await self._inspect(request, name)
            if inspection.status == HTTPStatus.OK:  # for a network of the engine
                joined = answered(inspection, _Inspected).networks
                await self._check_encryption(request, [*joined, request.params["id"]])
        return await self._change_membership(request, self._connect_container)

    async def disconnect(self, request: Request) -> Response:
        """Disconnect a container in the engine.  Its address is free when this returns."""
        return await self._change_membership(request, self._disconnect_container)

    async def _change_membership(self, request: Request, change: _Change) -> Response:
        cluster_names = await self._list_unknown_to_engine(request, [request.params["id"]])
        if not cluster_names or (node := self._get_node()) is None:
            return await self._upstream.forward(request)
        wishes = connect_wishes(request.body)
        if not wishes.container:
            return await self._upstream.forward(request)
        inspection = await self._inspect(request, wishes.container)
        if inspection.status != HTTPStatus.OK:
            return inspection
        container = answered(inspection, _Inspected)
        if TASK_ID_LABEL in (container.config.labels or {}):
            raise NotPermittedError(
                f"container {wishes.container} belongs to a task: change the networks of its "
                "service (`docker service update --network-add` or `--network-rm`)"
            )
        return await change(request, node, container, wishes)

    async def _connect_container(
        self, request: Request, node: PlainNode, container: _Inspected, wishes: ConnectWishes
    ) -> Response:
        name = request.params["id"]
        address = wished_address(wishes.end)
        try:
            attached = await node.attach(name, container_id=container.id, address=address)
        except NotFoundError as error:
            return respond.error(500, _describe_not_found(name, error))
        try:
            networks = await node.endpoints(attached.id, [attached.network_id])
            endpoint = _find_endpoint(networks, attached.network_id)
            if endpoint.network in container.networks and _is_other_address(address, endpoint):
                raise NotPermittedError(
                    f"{container.name.removeprefix('/')} is already attached to network {name}, at "
                    f"{endpoint.addresses[0]}: disconnect it first to give it another address"
                )
            await self._check_encryption(request, [*container.networks, endpoint.network])
            answer = await self._connect_in_engine(request, container, endpoint, wishes)
        finally:
            node.release(attached.id)
        await node.settle()
        assert isinstance(answer.body, bytes)
        if answer.status >= HTTPStatus.BAD_REQUEST and _ALREADY_CONNECTED in answer.body:
            return respond.error(
                answer.status,
                f"{container.name.removeprefix('/')} is already attached to network {name}",
            )
        return _with_network_names(answer, node)

    async def _connect_in_engine(
        self, request: Request, container: _Inspected, endpoint: TaskEndpoint, wishes: ConnectWishes
    ) -> Response:
        """Connect the container to the bridge in the engine.

        As in Docker, a stopped container that is already in the network gets the new settings.  The
        engine would report success and keep the old ones, so the container is disconnected first.
        """

        async def ask(verb: str, body: bytes) -> Response:
            target = f"/networks/{endpoint.network}/{verb}"
            return await self._upstream.forward(request, target=target, body=body)

        body = connect_body(container.id, endpoint, wishes.end)
        old_settings = (container.network_settings.networks or {}).get(endpoint.network)
        if old_settings is None or container.state.running or not has_settings(wishes.end):
            return await ask("connect", body)
        answer = await ask("disconnect", msgspec.json.encode({"Container": container.id}))
        if answer.status >= HTTPStatus.BAD_REQUEST:
            return answer
        answer = await ask("connect", body)
        if answer.status >= HTTPStatus.BAD_REQUEST:
            await ask(
                "connect", connect_body(container.id, endpoint, msgspec.json.decode(old_settings))
            )
        return answer

    async def _disconnect_container(
        self, request: Request, node: PlainNode, container: _Inspected, _wishes: ConnectWishes
    ) -> Response:
        name = request.params["id"]
        network_ids = [network.id for network in node.networks if network.name == name]
        if not network_ids:
            network_ids = [network.id for network in node.networks if network.id.startswith(name)]
        if len(network_ids) != 1:
            return await self._upstream.forward(request)
        first_bridge = engine_name(network_ids[0])
        joined = container.networks
        bridge = next(
            (name for name in joined if without_segment(name) == first_bridge), first_bridge
        )
        target = f"/networks/{bridge}/disconnect"
        answer = await self._upstream.forward(request, target=target)
        await node.settle()
        return _with_network_names(answer, node)

    async def _inspect(self, request: Request, container: str) -> Response:
        path = f"/v{request.version}/containers/{quote(container, safe='')}/json"
        return await self._upstream.ask("GET", path)

    def _cluster_networks(self) -> Sequence[PlaneNetwork]:
        try:
            node = self._get_node()
        except LockedError:
            return ()
        return node.networks if node else ()

    def _encrypted_segments(self) -> list[PlaneNetwork]:
        """Return this node's encrypted networks that have segments (a bridge for each subnet)."""
        return [
            network
            for network in self._cluster_networks()
            if network.is_encrypted and network.segments
        ]

    async def _check_encryption(self, request: Request, joined: Sequence[str]) -> None:
        """Raises InvalidArgumentError if a container in these engine networks could leak packets."""
        bridges = set(map(without_segment, joined))
        encrypted = [
            network.name
            for network in self._encrypted_segments()
            if engine_name(network.id) in bridges
        ]
        if not encrypted:
            return
        answer = await self._upstream.ask("GET", f"/v{request.version}/networks")
        local = listed(answered(answer, list[msgspec.Raw]))
        names = {engine_name(network.id): network.name for network in self._cluster_networks()}
        drivers = {
            names.get(name, name): network.seen.driver
            for name in joined
            if (network := resolve(name, local))
        }
        if problem := clear_text_problem(encrypted, drivers):
            raise InvalidArgumentError(problem)

    async def _list_unknown_to_engine(self, request: Request, names: Sequence[str]) -> list[str]:
        """Return the names that are not networks of the engine.

        Raises NotPermittedError for the name of one of swarmd's bridges.
        """
        if not names:
            return []
        answer = await self._upstream.ask("GET", f"/v{request.version}/networks")
        if answer.status != HTTPStatus.OK:
            return []
        local: Sequence[Listed] = listed(answered(answer, list[msgspec.Raw]))
        network_by_name = {name: resolve(name, local) for name in names}
        for network in network_by_name.values():
            if network is not None and network.is_hidden:
                raise NotPermittedError(is_bridge(network))
        return [name for name, network in network_by_name.items() if network is None]


def _describe_not_found(name: str, error: NotFoundError) -> str:
    return f"Could not attach to network {name}: rpc error: code = NotFound desc = {error}"


def _find_endpoint(networks: TaskNetworks, network_id: NetworkID) -> TaskEndpoint:
    name = engine_name(network_id)
    return next(
        endpoint for endpoint in networks.endpoints if without_segment(endpoint.network) == name
    )


def _is_other_address(address: str, endpoint: TaskEndpoint) -> bool:
    """Whether the user chose an IPv4 address that the leader did not give."""
    return "." in address and bool(endpoint.addresses) and address not in endpoint.addresses


def _with_network_names(answer: Response, node: PlainNode) -> Response:
    """Replace the names of bridges in an error response with those of their cluster networks."""
    if answer.status < HTTPStatus.BAD_REQUEST or not isinstance(answer.body, bytes):
        return answer
    names = {network.id: network.name for network in node.networks}
    text = answer.body.decode(errors="replace")
    text = _BRIDGE.sub(lambda match: names.get(NetworkID(match[1]), match[0]), text)
    return msgspec.structs.replace(answer, body=text.encode())
