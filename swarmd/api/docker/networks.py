"""Lists, creates and removes the cluster's networks.

`api.proxy.networks` answers `/networks`. It combines the engine's networks with the cluster's, and
gets the latter from this module.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from typing import Any

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import sees, stack_of
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.docker.network_members import build_status, members
from swarmd.api.leader import Forwarder
from swarmd.api.listing import encoded_list
from swarmd.api.message import Request, Response
from swarmd.api.proxy.network_views import LISTED_NETWORKS
from swarmd.api.read import parse_filters, read_json
from swarmd.defaults import DEPLOYMENT_HEADER
from swarmd.errors import NotManagerError
from swarmd.model.labels import has_labels
from swarmd.model.network import ENCRYPTED, IPAMConfig, Network, NetworkSpec
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.wire.network import decode_create, encode, encode_predefined
lazy from swarmd.api.writes import network as decide_network

_STATUS_SINCE = (1, 52)


async def list_(call: Call) -> Response:
    """List the cluster's networks, or only those that the request's path or labels may mean.

    A client that looks up a network for a service passes `scope=swarm`.  The list then includes the
    engine's predefined networks, which every node has.
    """
    version = call.request.version
    reference = call.request.params.get("id", "")
    is_list = call.request.method == "GET" and not reference
    filters = parse_filters(call.request.query.get("filters", "")) if is_list else {}
    networks = (
        network
        for network in call.view.networks().values()
        if has_labels(network.spec.labels, filters.get("label", ()))
        if network.id.startswith(reference) or network.spec.name == reference
        if sees(call.rights, "network", network.spec)
    )
    encoded_networks = (encode(network, version, _members(call, network)) for network in networks)
    cluster = call.view.cluster
    if cluster is None or call.request.query.get("scope") != "swarm":
        return await encoded_list(encoded_networks)
    created_at = cluster.meta.created_at
    predefined = (encode_predefined(name, created_at, version) for name in LISTED_NETWORKS)
    return await encoded_list(chain(encoded_networks, predefined))


def _members(call: Call, network: Network) -> Mapping[str, Any]:
    """Return the members of the network if the request inspects it, and otherwise nothing."""
    if not call.request.params.get("id"):
        return {}
    if not call.rights.sees(stack_of(network.spec)):  # its members belong to other stacks
        return {}
    is_verbose = call.request.flag("verbose") and not call.rights.stacks
    shown = members(call.view, network.id, is_verbose=is_verbose)
    if call.request.version >= _STATUS_SINCE:
        shown["Status"] = build_status(call.view, network)
    return shown


async def create(call: Call) -> Response:
    """Create a network, and respond 201 with its id, which derives from the request id."""
    version = call.request.version
    spec = read_json(
        call.request, lambda body: decode_create(body, version), NetworkSpec(name="", labels={})
    )
    decide_network.check(spec)
    warning = decide_network.warning(call.view, call.request_id, spec)
    await call.write(decide_network.create(call.request_id, spec))
    identity = decide_network.network_id(call.request_id)
    return respond.json({"Id": identity, "Warning": warning}, status=201)


async def remove(call: Call) -> Response:
    """Remove a network (204), unless it is in use."""
    await call.write(decide_network.remove(call.request.params["id"]))
    return respond.empty(204)


#: These are not the names of routes.  `ForwardedNetworks` calls them on the leader.
HANDLERS: Mapping[str, CallHandler] = {
    "cluster_network_list": list_,
    "cluster_network_create": create,
    "cluster_network_remove": remove,
}

#: Handlers for dry runs, which call no engine; keyed by the route names of `api.proxy.networks`.
PLANNED: Mapping[str, CallHandler] = {"network_create": create}


class ForwardedNetworks:
    """Implements `api.proxy.networks.ClusterNetworks` by asking the leader."""

    def __init__(self, forwarder: Forwarder, here: Callable[[], Sequence[PlaneNetwork]]) -> None:
        self._forwarder = forwarder
        self._local_networks = here

    async def list(self, request: Request) -> Sequence[bytes]:
        """As `ClusterNetworks.list`.  A worker lists only those in which it has tasks."""
        try:
            answer = await self._forwarder.run("cluster_network_list", _without_body(request))
        except NotManagerError:
            local_networks = self._local_networks()
            if not local_networks or request.rights.stacks:
                raise
            return [encode(as_told(network), request.version) for network in local_networks]
        assert isinstance(answer.body, bytes)
        return [bytes(raw) for raw in msgspec.json.decode(answer.body, type=list[msgspec.Raw])]

    async def create(self, request: Request) -> Response:
        """As `ClusterNetworks.create`."""
        return await self._forwarder.run("cluster_network_create", request)

    async def remove(self, network_id: str, request: Request) -> Response:
        """As `ClusterNetworks.remove`."""
        removal = msgspec.structs.replace(_without_body(request), params={"id": network_id})
        return await self._forwarder.run("cluster_network_remove", removal)


def _without_body(request: Request) -> Request:
    """Return the request without its body, and with only the deployment header.

    It is sent on behalf of another request, possibly several times, so it must not carry that
    request's id.
    """
    headers = {name: value for name, value in request.headers.items() if name == DEPLOYMENT_HEADER}
    return msgspec.structs.replace(request, body=b"", headers=headers)


def as_told(network: PlaneNetwork) -> Network:
    """Build a network record from the network configuration that the leader has sent this node.

    That configuration lacks the user's labels and most options.
    """
    further_subnets = (segment.subnets[0] for segment in network.segments[1:])
    return Network(
        id=network.id,
        spec=NetworkSpec(
            name=network.name,
            labels={},
            internal=network.is_internal,
            attachable=network.is_attachable,
            ingress=network.is_ingress,
            driver=network.driver,
            options={ENCRYPTED: ""} if network.is_encrypted else {},
            enable_ipv6=any(":" in subnet for subnet in network.subnets),
        ),
        vni=network.vni,
        more_vnis=tuple(segment.vni for segment in network.segments[1:]),
        subnets=tuple(IPAMConfig(subnet=subnet) for subnet in (*network.subnets, *further_subnets)),
    )
