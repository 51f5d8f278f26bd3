"""Tells whether services can stay with a volume on one node, and mount a subpath of it.

A local volume exists on one node, so it *ties* the services that mount it to that node, which is
their *home*.  Some settings, such as the global mode, rule out a single home.  A `Use` is one mount
of one service.
"""

import functools
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarmd.compose import model
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import Use
from swarmd.model.settings import CANARY, MOVE_AFTER, STICKY, is_autoscaled, move_after
from swarmd.model.storage.folders import SUBPATH_ENGINE, lacks_subpaths
from swarmd.model.storage.volumes import SHARED_HOME, home_slot


class Obstacle(NamedTuple):
    """Why a path cannot be in a volume."""

    cause: str
    remedy: str
    #: Whether it concerns only subpaths, so that a folder could still have a volume of its own.
    is_for_subpaths: bool = False

    def __str__(self) -> str:
        return f"{self.cause}: {self.remedy}"


class Ties:
    """Tells what would keep the services of one project from being tied to a volume's node."""

    def __init__(self, stack: str, swarm: Swarm) -> None:
        self._stack = stack
        self._swarm = swarm
        #: The cached result of `_find_key_that_prevents_home` for each service.
        self._preventing_key_by_service: dict[str, str] = {}

    def explain_mobility(self, uses: Iterable[Use]) -> Obstacle | None:
        """Return why one of these services has no single home, or None if each has one."""
        for use in uses:
            if use.name not in self._preventing_key_by_service:
                self._preventing_key_by_service[use.name] = _find_key_that_prevents_home(
                    use.service
                )
            if key := self._preventing_key_by_service[use.name]:
                return Obstacle(f"{use.name} cannot stay with a volume", f"remove its {key}")
        return None

    def explain_no_subpath(self, remedy: str) -> Obstacle | None:
        """Return why a node could not mount a subpath, or None if all can."""
        cause = f"the engine of {self._node_without_subpaths} is older than {SUBPATH_ENGINE}"
        return (
            Obstacle(cause, remedy, is_for_subpaths=True) if self._node_without_subpaths else None
        )

    @functools.cached_property
    def _node_without_subpaths(self) -> str:
        for key, node in self._swarm.nodes.items():
            version = node.get("Description", {}).get("Engine", {}).get("EngineVersion", "")
            if lacks_subpaths(version):
                return self._swarm.names({key})
        return ""

    def are_apart(self, uses: Sequence[Use]) -> bool:
        """Return whether the services have different homes, or different placement constraints."""
        homes = set[str]()
        constraints = set()
        for use in uses:
            name = name_in(self._stack, use.name)
            labels = self._swarm.services[name]["Labels"] if name in self._swarm.services else {}
            home_owner, _ = home_slot(labels, name, 1)
            homes |= self._swarm.homes(home_owner)
            placement = use.service.get("deploy", {}).get("placement", {})
            constraints.add(frozenset(placement.get("constraints", ())))
        constraints.discard(frozenset())  # a service without constraints can follow the others
        return len(homes) > 1 or len(constraints) > 1


def is_spread(service: model.Service) -> bool:
    """Return whether a service is meant to run on several nodes."""
    deploy = service.get("deploy", {})
    labels = deploy.get("labels", {})
    return deploy.get("replicas", 1) > 1 or is_autoscaled(labels) or bool(labels.get(CANARY))


def _find_key_that_prevents_home(service: model.Service) -> str:
    """Return the key that keeps a service from having one home, or "" if there is none."""
    deploy = service.get("deploy", {})
    labels = deploy.get("labels", {})
    configs = (deploy.get("update_config"), deploy.get("rollback_config"))
    starts_first = any(config and config.get("order") == "start-first" for config in configs)
    reasons = {
        "deploy.mode": deploy.get("mode", "replicated") != "replicated",
        f"label {STICKY}": labels.get(STICKY) == "no",
        f"label {MOVE_AFTER}": move_after(labels),
        f"label {SHARED_HOME}": labels.get(SHARED_HOME),
        "`per: slot`": any("per" in mount for mount in service.get("volumes", ())),
        "order start-first": starts_first and deploy.get("replicas", 1) == 1,
    }
    return next((what for what, applies in reasons.items() if applies), "")
