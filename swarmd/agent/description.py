"""Builds the node's description, which the agent sends to the leader.

The facts come from the engine and from the daemon, and this module does no I/O.  Until the engine
has answered, the node is described with what the daemon knows, so that it is listed under its name.
"""

import msgspec

from swarmd.defaults import TUNNEL_PORT
from swarmd.model.containers.docker_socket import HeldSocket
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.node import (
    EncryptionSwitch,
    EngineDescription,
    NodeDescription,
    Plugin,
    PoolState,
    Resources,
    TLSInfo,
)
from swarmd.model.spec import GenericResource, Platform, generic_resource, kind_of
from swarmd.ports import EngineInfo

#: swarmd provides this driver on every engine.
_OVERLAY = Plugin(type="Network", name="overlay")


class NodeFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What the daemon knows of its node."""

    #: used until the engine has reported its hostname
    hostname: str
    #: from `--node-generic-resource`; the engine's values apply for the other kinds
    generic_resources: tuple[GenericResource, ...] = ()
    tls_info: TLSInfo | None = None
    #: the address for VXLAN; empty to use the node's address
    data_path_address: str = ""
    #: the subnets of the host's own interfaces
    subnets: tuple[str, ...] = ()
    #: the feature level of this swarmd, which tells the leader what tasks the node can run
    feature_level: int = OLDEST_LEVEL
    #: the public WireGuard key; empty if this node cannot encrypt
    tunnel_key: str = ""
    tunnel_port: int = TUNNEL_PORT
    encryption_switch: EncryptionSwitch | None = None
    #: TCP port that the node advertises
    port: int = 0
    #: the permissions that `--allow` grants
    grants: tuple[str, ...] = ()
    #: the host's addresses, except the advertised one
    other_addresses: tuple[str, ...] = ()
    swarmd_version: str = ""
    #: the state of the storage pool, the btrfs file system that keeps mirrored volumes
    pool: PoolState = PoolState.NONE
    #: a duration in nanoseconds: how long it took to detect that the storage pool refuses writes;
    #: 0 if it has not failed
    pool_failure: int = 0
    #: see `NodeDescription.pooled_volumes`
    pooled_volumes: tuple[tuple[str, ...], ...] | None = None
    #: whether a new image may not fit on the engine's disk
    is_disk_filling: bool = False
    held_socket: HeldSocket | None = None
    #: whether swarmd answers on Docker's socket for the whole host
    is_front: bool = False


def describe(info: EngineInfo | None, facts: NodeFacts) -> NodeDescription:
    """Build the node's description.  Plugins are sorted by type and name, as in Docker."""
    if info is None:
        return NodeDescription(
            hostname=facts.hostname,
            resources=Resources(generic_resources=facts.generic_resources),
            tls_info=facts.tls_info,
            data_path_address=facts.data_path_address,
            subnets=facts.subnets,
            feature_level=facts.feature_level,
            tunnel_key=facts.tunnel_key,
            tunnel_port=facts.tunnel_port,
            encryption_switch=facts.encryption_switch,
            port=facts.port,
            grants=facts.grants,
            other_addresses=facts.other_addresses,
            swarmd_version=facts.swarmd_version,
            pool=facts.pool,
            pool_failure=facts.pool_failure,
            pooled_volumes=facts.pooled_volumes,
            holds_socket=facts.held_socket is not None,
            is_front=facts.is_front,
        )
    plugins = {Plugin(type=kind, name=name) for kind, name in info.plugins} | {_OVERLAY}
    return NodeDescription(
        hostname=info.hostname or facts.hostname,
        platform=Platform(architecture=info.architecture, os=info.os),
        resources=Resources(
            nano_cpus=info.nano_cpus,
            memory_bytes=info.memory_bytes,
            generic_resources=_merge_generic_resources(info, facts.generic_resources),
        ),
        engine=EngineDescription(
            engine_version=info.engine_version,
            labels=info.labels,
            plugins=tuple(sorted(plugins, key=lambda plugin: (plugin.type, plugin.name))),
        ),
        tls_info=facts.tls_info,
        data_path_address=facts.data_path_address,
        subnets=facts.subnets,
        feature_level=facts.feature_level,
        tunnel_key=facts.tunnel_key,
        tunnel_port=facts.tunnel_port,
        encryption_switch=facts.encryption_switch,
        port=facts.port,
        grants=facts.grants,
        other_addresses=facts.other_addresses,
        swarmd_version=facts.swarmd_version,
        pool=facts.pool,
        pool_failure=facts.pool_failure,
        pooled_volumes=facts.pooled_volumes,
        is_disk_filling=facts.is_disk_filling,
        holds_socket=facts.held_socket is not None,
        is_front=facts.is_front,
    )


def _merge_generic_resources(
    info: EngineInfo, configured: tuple[GenericResource, ...]
) -> tuple[GenericResource, ...]:
    """Return the configured generic resources, and those of other kinds that the engine reports."""
    configured_kinds = {kind_of(resource) for resource in configured}
    from_engine = (
        generic_resource(kind, value)
        for kind, value in info.generic_resources
        if kind not in configured_kinds
    )
    return (*configured, *from_engine)
