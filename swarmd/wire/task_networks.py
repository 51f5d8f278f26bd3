"""The network endpoints and DNS settings with which a node's engine creates a task's container."""

from swarmd.model.base import NO_LABELS, Labels, Record


class TaskEndpoint(Record, frozen=True, kw_only=True):
    """The settings of a task's endpoint in one of the engine's networks."""

    #: the engine's name of the network
    network: str
    #: One address for each family, without a prefix length.  If there is none, the engine chooses.
    addresses: tuple[str, ...] = ()
    #: See `model.networking.devices.mac_of`.  If it is empty, the engine chooses.
    mac: str = ""
    #: The endpoint with the highest priority gets the default route (API 1.48).
    gateway_priority: int = 0
    #: names that the engine answers with its address
    aliases: tuple[str, ...] = ()
    #: takes the place of `TaskNetworks.names` for an engine before API 1.44.  It is set only if the
    #: task joins a host's own bridge, where even such an engine may know those names as aliases
    swarm_names: tuple[str, ...] = ()
    #: for the network's driver, such as the interface's name; see `container_interfaces`
    driver_options: Labels = NO_LABELS


class TaskNetworks(Record, frozen=True, kw_only=True):
    """The networks of a task on its node.

    Without endpoints, it is in the engine's default network.
    """

    #: the first one becomes the container's network mode
    endpoints: tuple[TaskEndpoint, ...] = ()
    #: This node's own resolver, as seen from the first network.  Empty if there is none.
    resolver: str = ""
    #: The servers that are asked after the resolver, unless the user has named some.
    upstreams: tuple[str, ...] = ()
    #: The options of the host's resolver.
    dns_options: tuple[str, ...] = ()
    #: the names of services, whose DNS queries the engine must pass on to swarmd's resolver
    names: tuple[str, ...] = ()
    #: The node's addresses outside the cluster's networks.
    host_addresses: tuple[str, ...] = ()
    #: whether one of the endpoints is in the ingress network
    has_ingress: bool = False
    #: The overlay that may have the default route instead of the ingress network, if there is one.
    own_gateway: str = ""
