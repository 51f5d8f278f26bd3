"""Finds the user's local bridge networks whose containers may also join an overlay network."""

from collections.abc import Iterable, Mapping
from typing import Any

from swarmd.engine.observe import decoded
from swarmd.engine.version import OLDEST_API, parse_version
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.networking.devices import NETWORK_LABEL
from swarmd.ports import Engine
from swarmd.wire.container_networks import GATEWAY_PRIORITY

_ICC_OPTION = "com.docker.network.bridge.enable_icc"
#: These options and their defaults apply to a container only while the bridge is its gateway.
_GATEWAY_OPTIONS = {
    "com.docker.network.bridge.host_binding_ipv4": "0.0.0.0",  # noqa: S104
    "com.docker.network.bridge.enable_ip_masquerade": "true",
    "com.docker.network.bridge.gateway_mode_ipv4": "nat",
}


async def find_bridges(engine: Engine, names: Iterable[str]) -> dict[str, bool]:
    """Return `{name: is_internal}` for each of these networks that is a bridge of the user's.

    Raises EngineError.

    A bridge that isolates its containers from each other is left out, because an overlay would
    connect them.
    """
    bridges = {}
    for name in sorted(set(names).difference(PREDEFINED_NETWORKS)):
        network = decoded(await engine.inspect_network(name) or b"{}", dict[str, Any])
        options = network.get("Options") or {}
        connects_containers = options.get(_ICC_OPTION, "1").lower() in ("1", "t", "true")
        # The name is compared because the engine also finds a network by a prefix of its id.
        is_bridge = network.get("Name") == name and network.get("Driver") == "bridge"
        is_user_bridge = is_bridge and NETWORK_LABEL not in (network.get("Labels") or {})
        if is_user_bridge and connects_containers and await _keeps_gateway_options(engine, options):
            bridges[name] = bool(network.get("Internal"))
    return bridges


async def _keeps_gateway_options(engine: Engine, options: Mapping[str, str]) -> bool:
    """Whether the bridge's gateway options still apply once a container joins an overlay too.

    An older engine may make the overlay the gateway, and so open ports that were private.
    """
    if all(options.get(key, default) == default for key, default in _GATEWAY_OPTIONS.items()):
        return True
    info = await engine.info()
    version = parse_version(info.api_version) or OLDEST_API
    return version >= GATEWAY_PRIORITY
