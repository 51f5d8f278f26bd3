"""Finds the addresses that the engine puts in place of `host-gateway`.  It does no I/O.

Docker's API does not tell them.  They are those of the engine's settings, or else the gateways of its
default bridge.

Source: moby daemon/daemon_unix.go (setHostGatewayIP).
"""

import ipaddress
import re

import msgspec

from swarmd.engine.log_settings import EngineSettings
from swarmd.engine.observe import decoded

_FLAG = re.compile(r"\0--host-gateway-ip[=\0]([^\0]+)")


class _Config(msgspec.Struct, frozen=True, rename="kebab"):
    host_gateway_ips: tuple[str, ...] | None = None
    #: the only form before Engine 28
    host_gateway_ip: str | None = None


class _Pool(msgspec.Struct, frozen=True, rename="pascal"):
    subnet: str
    gateway: str = ""


class _Addressing(msgspec.Struct, frozen=True, rename="pascal"):
    config: tuple[_Pool, ...] | None = None


class _Bridge(msgspec.Struct, frozen=True):
    ipam: _Addressing = msgspec.field(name="IPAM", default=_Addressing())


def list_configured(settings: EngineSettings) -> tuple[str, ...]:
    """Return the addresses that the operator has set.  Raises EngineError for a malformed file."""
    if from_flags := _FLAG.findall(settings.flags):
        return tuple(from_flags)
    if "host-gateway-ip" not in settings.config:
        return ()
    config = decoded(settings.config.encode(), _Config)
    if config.host_gateway_ip:
        return (config.host_gateway_ip,)
    return config.host_gateway_ips or ()


def list_gateways(bridge: bytes) -> tuple[str, ...]:
    """Return the gateways in a network's JSON.  An engine may omit one that it has chosen itself."""
    return tuple(
        pool.gateway or str(ipaddress.ip_network(pool.subnet, strict=False)[1])
        for pool in decoded(bridge, _Bridge).ipam.config or ()
    )
