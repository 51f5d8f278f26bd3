"""The networks of a task on its node, as the engine is to make them."""

from swarmd.model.base import Record


class TaskEndpoint(Record, frozen=True, kw_only=True):
    """A task's place in one network, as the engine is to make it."""

    #: the engine's name of the network
    network: str
    #: without prefix length, one per family; empty = the engine chooses
    addresses: tuple[str, ...] = ()
    #: see `model.networking.devices.mac_of`; empty = the engine chooses
    mac: str = ""
    #: the endpoint with the highest one gets the default route (API 1.48)
    gateway_priority: int = 0
    #: names that the engine answers with its address
    aliases: tuple[str, ...] = ()
    #: `TaskNetworks.names`, if even an older engine may know them as aliases
    swarm_names: tuple[str, ...] = ()


class TaskNetworks(Record, frozen=True, kw_only=True):
    """The networks of a task on its node; no endpoints = the engine's default network."""

    #: the first one becomes the container's network mode
    endpoints: tuple[TaskEndpoint, ...] = ()
    #: this node's own resolver, as seen from the first network; empty = none
    resolver: str = ""
    #: asked after the resolver unless the user named servers
    upstreams: tuple[str, ...] = ()
    #: those of the host's resolvers
    dns_options: tuple[str, ...] = ()
    #: names of services, which the engine is not to answer by itself
    names: tuple[str, ...] = ()
    #: those of the node, outside cluster networks
    host_addresses: tuple[str, ...] = ()
    #: one of the endpoints is in the ingress network
    has_ingress: bool = False
    #: the overlay that may have the default route instead of the ingress network; empty = none
    own_gateway: str = ""
