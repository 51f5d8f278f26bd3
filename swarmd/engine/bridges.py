"""Tells which of an engine's networks an overlay can extend."""

from collections.abc import Iterable
from typing import Any

from swarmd.engine.observe import decoded
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.networking.devices import NETWORK_LABEL
from swarmd.ports import Engine

_ICC_OPTION = "com.docker.network.bridge.enable_icc"


async def find_bridges(engine: Engine, names: Iterable[str]) -> dict[str, bool]:
    """Map the user's bridges among these networks to whether they are internal.  Raises EngineError.

    One that keeps its containers apart is left out, because an overlay would connect them.
    """
    bridges = {}
    for name in sorted(set(names).difference(PREDEFINED_NETWORKS)):
        found = decoded(await engine.inspect_network(name) or b"{}", dict[str, Any])
        is_open = (found.get("Options") or {}).get(_ICC_OPTION, "1").lower() in ("1", "t", "true")
        # The engine also finds a network by a prefix of its id.
        is_bridge = (found.get("Name"), found.get("Driver")) == (name, "bridge")
        if is_bridge and is_open and NETWORK_LABEL not in (found.get("Labels") or {}):
            bridges[name] = bool(found.get("Internal"))
    return bridges
