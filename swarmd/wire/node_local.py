"""Networks that each node makes by itself: Docker's `POST /networks/create` for its engine.

These are macvlan, ipvlan and bridge networks, and those of plug-ins.  What differs between nodes,
above all the device, is in a configuration that the operator has made on each node
(`docker network create --config-only`).

Source: moby daemon/cluster/executor/container/container.go (networkCreateRequest), and
daemon/libnetwork/network.go (applyConfigurationTo).
"""

from collections.abc import Mapping

import msgspec

from swarmd.model.base import Labels
from swarmd.model.ids import NetworkID
from swarmd.model.network import NetworkSpec
from swarmd.model.networking.devices import NETWORK_LABEL, NODE_LOCAL_LABEL, engine_name
from swarmd.model.spec import ServiceSpec


class NodeLocal(msgspec.Struct, frozen=True, kw_only=True):
    """One network of the swarm that a node's engine is to have."""

    id: NetworkID
    spec: NetworkSpec

    @property
    def name(self) -> str:
        """The network's name at the engine."""
        return engine_name(self.id)


def node_local(spec: ServiceSpec) -> tuple[NodeLocal, ...]:
    """Return the node-local networks of a service."""
    return tuple(
        NodeLocal(id=NetworkID(config.target), spec=config.node_local)
        for config in spec.task_template.networks
        if config.node_local
    )


class _Subnet(msgspec.Struct, frozen=True, omit_defaults=True):
    subnet: str = msgspec.field(name="Subnet")
    ip_range: str = msgspec.field(name="IPRange", default="")
    gateway: str = msgspec.field(name="Gateway", default="")


class _Ipam(msgspec.Struct, frozen=True, rename="pascal"):
    config: tuple[_Subnet, ...]


class Configuration(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What a node's operator has set for networks that name it (`--config-only`)."""

    config_only: bool = False
    options: dict[str, str] | None = None
    labels: dict[str, str] | None = None
    enable_ipv4: bool = msgspec.field(name="EnableIPv4", default=True)
    enable_ipv6: bool = msgspec.field(name="EnableIPv6", default=False)
    ipam: Mapping[str, object] | None = msgspec.field(name="IPAM", default=None)


class _Create(msgspec.Struct, frozen=True, omit_defaults=True, rename="pascal"):
    name: str
    driver: str
    #: without this, engines before API 1.44 allow two networks of one name
    check_duplicate: bool
    labels: Labels
    internal: bool = False
    enable_ipv4: bool = msgspec.field(name="EnableIPv4", default=True)
    enable_ipv6: bool = msgspec.field(name="EnableIPv6", default=False)
    options: Labels = {}
    ipam: _Ipam | Mapping[str, object] | None = msgspec.field(name="IPAM", default=None)


def local_request(network: NodeLocal, configuration: Configuration | None = None) -> bytes:
    """Return the body of `POST /networks/create` for a node-local network.

    The configuration's settings are copied, because an engine gives no labels to a network that
    names a configuration.
    """
    spec = network.spec
    node_config = configuration or Configuration()
    subnets = tuple(
        _Subnet(config.subnet, config.ip_range, config.gateway) for config in spec.ipam_configs
    )
    body = _Create(
        name=network.name,
        driver=spec.driver,
        check_duplicate=True,
        labels={
            **(node_config.labels or {}),
            **spec.labels,
            NETWORK_LABEL: network.id,
            NODE_LOCAL_LABEL: spec.name,
        },
        internal=spec.internal,
        enable_ipv4=node_config.enable_ipv4,
        enable_ipv6=spec.enable_ipv6 or node_config.enable_ipv6,
        options={**(node_config.options or {}), **spec.options},
        ipam=_Ipam(subnets) if subnets else node_config.ipam,
    )
    return msgspec.json.encode(body)
