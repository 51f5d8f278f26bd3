"""Gives a task's interfaces their names, and the driver options of the service's attachments.

From version 28 on, an engine connects a container's networks in a random order, and numbers the
interfaces as they come.  So each interface is given its name, which is then the same in all replicas.
"""

from collections.abc import Container, Mapping, Sequence
from itertools import count, islice

import msgspec

from swarmd.model.base import Labels
from swarmd.model.ids import NetworkID
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.networking.devices import engine_name
from swarmd.model.networking.segments import without_segment
from swarmd.model.spec import NetworkAttachmentConfig, ServiceSpec
from swarmd.wire.task_networks import TaskEndpoint

IFNAME = "com.docker.network.endpoint.ifname"
SYSCTLS = "com.docker.network.endpoint.sysctls"

#: The options that an attachment to Docker's overlay knows, with the first API version and the first
#: engine that know them.
_KNOWN_SINCE = {IFNAME: ((1, 48), 28), SYSCTLS: ((1, 46), 27)}
#: The drivers of node-local networks that obey `IFNAME`.  A plug-in need not.
_NAMING_DRIVERS = ("bridge", "macvlan", "ipvlan")
#: A bridge's option for what the names of its containers' interfaces begin with.
_PREFIX_OPTION = "com.docker.network.container_iface_prefix"


def with_interfaces(
    endpoints: Sequence[TaskEndpoint], spec: ServiceSpec, api_version: tuple[int, int]
) -> tuple[TaskEndpoint, ...]:
    """Return the endpoints in the same order, with their driver options."""
    configs = {_name_in_engine(config): config for config in spec.task_template.networks}
    options = {network: _select_options(config) for network, config in configs.items()}
    # The service's own networks come first, then the ingress network and extended bridges.
    joined = [_without_segment(endpoint.network, configs) for endpoint in endpoints]
    networks = sorted(joined, key=[*configs, *joined].index)
    if len(networks) > 1 and _is_known(IFNAME, api_version):
        for network, name in _choose_names(networks, configs).items():
            options[network] = {**options.get(network, {}), IFNAME: name}
    return tuple(
        msgspec.structs.replace(endpoint, driver_options=options.get(network, {}))
        for endpoint, network in zip(endpoints, joined, strict=True)
    )


def list_ignored_options(spec: ServiceSpec, api_version: tuple[int, int]) -> tuple[str, ...]:
    """Return a warning for each option of the spec's attachments that the engine is too old for."""
    return tuple(
        f"this node's engine ignores the network option {option}: upgrade it to {engine} or newer"
        for option, (_, engine) in _KNOWN_SINCE.items()
        if not _is_known(option, api_version)
        if any(option in config.driver_opts for config in spec.task_template.networks)
    )


def _is_known(option: str, api_version: tuple[int, int]) -> bool:
    since, _ = _KNOWN_SINCE[option]
    return api_version >= since


def _name_in_engine(config: NetworkAttachmentConfig) -> str:
    if config.target in PREDEFINED_NETWORKS:
        return config.target
    return engine_name(NetworkID(config.target))


def _without_segment(network: str, own_networks: Container[str]) -> str:
    """Return the name under which the spec knows a network.  A user's bridge may have a dot too."""
    whole = without_segment(network)
    return whole if whole in own_networks else network


def _select_options(config: NetworkAttachmentConfig) -> Labels:
    """Leave out what Docker's overlay ignores, because the bridge that stands for it might not."""
    if config.node_local or config.target in PREDEFINED_NETWORKS:
        return config.driver_opts
    return {key: text for key, text in config.driver_opts.items() if key in _KNOWN_SINCE}


def _choose_names(
    networks: Sequence[str], configs: Mapping[str, NetworkAttachmentConfig]
) -> dict[str, str]:
    """Return eth0, eth1 and so on for the networks whose interfaces nobody else names.

    The engine gives the lowest free number to an interface that it names, so those stay free.
    """
    wished = {
        network: name
        for network, config in configs.items()
        if (name := config.driver_opts.get(IFNAME))
    }
    left_to_engine = {network for network, config in configs.items() if _names_itself(config)}
    unnamed = [n for n in networks if n not in wished and n not in left_to_engine]
    numbered = (f"eth{number}" for number in count())
    free = (name for name in numbered if name not in wished.values())
    return dict(zip(unnamed, islice(free, len(left_to_engine), None), strict=False))


def _names_itself(config: NetworkAttachmentConfig) -> bool:
    network = config.node_local
    if network is None:
        return False
    return network.driver not in _NAMING_DRIVERS or _PREFIX_OPTION in network.options
