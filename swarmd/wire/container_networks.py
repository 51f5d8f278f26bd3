"""Builds the networks and DNS settings for the request that creates a task's container.

A parameter `wished` has the value that the user's spec asks for.
"""

import ipaddress
import re

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.model.base import Labels
from swarmd.model.containers.capabilities import capabilities
from swarmd.model.containers.container_options import options_of
from swarmd.model.ids import NetworkID
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.networking.devices import engine_name
from swarmd.model.spec import (
    ContainerSpec,
    NetworkAttachmentConfig,
    ServiceSpec,
)
from swarmd.model.task import Task
from swarmd.wire.container_body import (
    EndpointIPAMConfig,
    EndpointSettings,
)
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

#: API version from which all networks are given at create, with their MAC addresses.
ALL_NETWORKS_AT_CREATE = (1, 44)

#: API version from which an endpoint has a priority for the default route.
GATEWAY_PRIORITY = (1, 48)

#: A container in one of these networks can join no other.
_EXCLUSIVE_NETWORKS = ("host", "none")

#: The gateway priority of a node-local network.
#: As in Docker, outside addresses are reached through a node-local network rather than an overlay.
#: Answers to the clients of published ports leave through the ingress network.
_LOCAL_PRIORITY = 500

#: The gateway priority of `TaskNetworks.own_gateway`, which is above that of the ingress network.
_OWN_GATEWAY_PRIORITY = 2000

#: An option that only repeats the resolver's default.  With no option at all, the engine would use
#: the host's.
_DEFAULT_DNS_OPTIONS = ("attempts:2",)

#: No container has this name, because a name must start with a letter or a digit.
NOBODY = "-"

_LINKABLE = re.compile(r"[\w.-]+", re.ASCII)


def with_engine_networks(task: Task, spec: ServiceSpec, networks: TaskNetworks) -> TaskNetworks:
    """Add the engine's own networks that the spec names.  They come first, as in Docker.

    Raises InvalidArgumentError if `host` or `none` is combined with other networks.  The engine
    would put the others' interfaces into the host's own namespace.
    """
    engine_endpoints = tuple(
        _local_endpoint(task, spec, config)
        if config.node_local
        else TaskEndpoint(network=config.target)
        for config in spec.task_template.networks
        if config.node_local or config.target in PREDEFINED_NETWORKS
    )
    overlays = networks.endpoints
    if networks.own_gateway and not engine_endpoints and _can_answer_by_any_network(spec):
        overlays = tuple(
            msgspec.structs.replace(endpoint, gateway_priority=_OWN_GATEWAY_PRIORITY)
            if endpoint.network == networks.own_gateway
            else endpoint
            for endpoint in overlays
        )
    endpoints = (*engine_endpoints, *overlays)
    exclusive = next(
        (
            endpoint.network
            for endpoint in engine_endpoints
            if endpoint.network in _EXCLUSIVE_NETWORKS
        ),
        None,
    )
    if exclusive is not None and len(endpoints) > 1:
        raise InvalidArgumentError(
            f"a container in network {exclusive} cannot join others: "
            "leave the other networks out, and publish ports with mode=host"
        )
    return msgspec.structs.replace(networks, endpoints=endpoints)


def _can_answer_by_any_network(spec: ServiceSpec) -> bool:
    """Whether a task serves the mesh's clients although its default route leads elsewhere.

    A UDP server would answer from the wrong address.  A container that filters or routes by itself,
    as a VPN client does, expects its clients on the default route.  A container with another
    runtime may expect that too.
    """
    if any(port.is_ingress and port.protocol not in ("", "tcp") for port in spec.ports):
        return False
    container = spec.task_template.container_spec or ContainerSpec()
    options = options_of(spec)
    if options.privileged or options.runtime:
        return False
    if {"ALL", "CAP_NET_ADMIN"}.intersection(capabilities(container.capability_add)):
        return False
    return not any(name.endswith("rp_filter") for name in container.sysctls)


def _local_endpoint(task: Task, spec: ServiceSpec, config: NetworkAttachmentConfig) -> TaskEndpoint:
    """Return the endpoint in a node-local network.

    There the engine resolves the service's names itself, to the containers on its own node.
    """
    allocated = (
        attachment.addresses
        for attachment in task.local_attachments
        if attachment.network_id == config.target
    )
    return TaskEndpoint(
        network=engine_name(NetworkID(config.target)),
        addresses=next(allocated, ()),
        gateway_priority=_LOCAL_PRIORITY,
        aliases=(spec.name, *config.aliases),
    )


def with_loose_filter(wished: Labels, networks: TaskNetworks) -> Labels:
    """Return the sysctls of a container whose default route may bypass the ingress network.

    The container inherits the host's reverse-path filter, and a strict one would drop the requests
    of clients.  It must also ask for its gateway from its address in that network, or a host with
    `arp_ignore=2` or `arp_filter=1` would not reply.
    """
    if not networks.has_ingress or len(networks.endpoints) == 1:
        return wished
    return {"net.ipv4.conf.all.rp_filter": "2", "net.ipv4.conf.all.arp_announce": "2", **wished}


def name_servers(wished: tuple[str, ...], networks: TaskNetworks) -> tuple[str, ...]:
    """Return a container's DNS servers: our resolver, if any, then the user's or else the host's."""
    if not networks.resolver:
        return wished
    return (networks.resolver, *(wished or networks.upstreams))


def dns_options(wished: tuple[str, ...], networks: TaskNetworks) -> tuple[str, ...]:
    """Return a container's DNS options.  If there are none, the engine uses the host's.

    With our resolver, `ndots` is removed, even the host's: with it, engines ask no server for names
    without a dot.
    """
    options = wished or networks.dns_options
    without_ndots = tuple(option for option in options if not option.startswith("ndots"))
    if not networks.resolver or without_ndots == options:
        return wished
    return without_ndots or _DEFAULT_DNS_OPTIONS


def endpoint_settings(
    endpoint: TaskEndpoint, api_version: tuple[int, int], names: tuple[str, ...] = ()
) -> EndpointSettings:
    """Return the endpoint's settings, without those that an older engine does not know."""
    by_family = {ipaddress.ip_address(address).version: address for address in endpoint.addresses}
    ipam_config = None
    if by_family:
        ipam_config = EndpointIPAMConfig(by_family.get(4, ""), by_family.get(6, ""))
    is_new_engine = api_version >= ALL_NETWORKS_AT_CREATE
    return EndpointSettings(
        ipam_config=ipam_config,
        mac_address=endpoint.mac if is_new_engine else "",
        links=unanswered(names if is_new_engine else endpoint.swarm_names),
        gw_priority=endpoint.gateway_priority if api_version >= GATEWAY_PRIORITY else 0,
        aliases=endpoint.aliases,
        driver_opts=endpoint.driver_options or None,
    )


def unanswered(names: tuple[str, ...]) -> tuple[str, ...]:
    """Return links that make `names` aliases of a container that does not exist.

    From API 1.44 on, an engine resolves the hostname of any local container to that container
    alone.  With such a link, the engine passes a query for the name on to the node's resolver.
    """
    return tuple(f"{NOBODY}:{name}" for name in names if _LINKABLE.fullmatch(name))
