"""The `Swarm` field of `/info` and the `Swarm` header of a ping, answered from memory."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from swarmd.api.cluster import Cluster
from swarmd.dispatcher.control.succession import shortage
from swarmd.model.node import Role
from swarmd.wire.swarm import cluster_info, info_section


class SwarmInfo:
    """Implements `system.SwarmStatus` for a `Cluster`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        #: Returns the warnings of the daemon's other parts.
        self.more_warnings: Callable[[], Sequence[str]] = tuple

    def state(self) -> str:
        """`inactive`, `pending`, `error`, `locked`, `active/worker` or `active/manager`."""
        standing = self._cluster.standing()
        if standing.state != "active":
            return standing.state
        return "active/manager" if standing.is_manager else "active/worker"

    def section(self) -> Mapping[str, object]:
        """The `Swarm` field of `/info`.  A follower counts nodes in its own copy of the state."""
        standing = self._cluster.standing()
        if not standing.is_manager:
            return info_section(standing, None, (0, 0))
        view = self._cluster.view()
        if view.cluster is None:
            return info_section(standing, None, (0, 0))
        nodes = view.nodes().values()
        managers = sum(node.spec.role is Role.MANAGER for node in nodes)
        shortage_warnings = [f"WARNING: {text}"] if (text := shortage(view)) else []
        warnings = (*standing.warnings, *shortage_warnings, *self.more_warnings())
        standing = msgspec.structs.replace(standing, warnings=warnings)
        info = cluster_info(view.cluster, self._cluster.root_facts())
        return info_section(standing, info, (len(nodes), managers))
