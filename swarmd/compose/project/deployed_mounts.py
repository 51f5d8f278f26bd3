"""Tells how the deployed services mount a project's paths, so that a deployment can keep that.

A `Use` is one mount in the project's files.  A *part* is a subpath of a volume, and a *payload* is
a secret or a config.
"""

from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import Use, get_target, list_ancestors
from swarmd.compose.project.trees import locate_payload


class _Target(NamedTuple):
    #: The service's full name.
    service: str
    path: str


class DeployedMounts:
    """The mounts, secrets and configs of a stack's services."""

    def __init__(self, stack: str, swarm: Swarm) -> None:
        self._stack = stack
        self._mounts: dict[_Target, api.Mount] = {}
        #: The volume and the subpath of each mount that has a subpath.
        self._parts: set[tuple[str, str]] = set()
        self._payloads: set[_Target] = set()
        #: The targets of secrets and configs as their specs write them, and the folders around them.
        self._uploads: set[_Target] = set()
        for name, spec in swarm.services.items():
            self._add(name, spec["TaskTemplate"].get("ContainerSpec", {}))

    def _add(self, service: str, container: api.ContainerSpec) -> None:
        for mount in container.get("Mounts", ()):
            self._mounts[_Target(service, get_target({"target": mount["Target"]}))] = mount
            if subpath := mount.get("VolumeOptions", {}).get("Subpath"):
                self._parts.add((mount.get("Source", ""), subpath))
        secrets = [use.get("File", {}).get("Name", "") for use in container.get("Secrets", ())]
        configs = [use.get("File", {}).get("Name", "") for use in container.get("Configs", ())]
        self._payloads.update(_Target(service, locate_payload("secrets", name)) for name in secrets)
        self._payloads.update(_Target(service, locate_payload("configs", name)) for name in configs)
        for name in (*secrets, *configs):
            self._uploads.update(_Target(service, path) for path in (name, *list_ancestors(name)))

    def _locate(self, use: Use) -> _Target:
        return _Target(name_in(self._stack, use.name), get_target(use.mount))

    def find_mount(self, use: Use) -> api.Mount | None:
        """Return the mount that the deployed service has at the target of `use`, if any."""
        return self._mounts.get(self._locate(use))

    def has_copy(self, use: Use, *, is_payload: bool) -> bool:
        """Return whether the deployed service has a secret or config at the target of `use`.

        Unless `is_payload` is set, a secret or config below that target counts too.
        """
        return self._locate(use) in (self._payloads if is_payload else self._uploads)

    def has_part(self, volume: str, subpath: str) -> bool:
        """Whether any service mounts that subpath of the volume."""
        return (volume, subpath) in self._parts
