"""Names the volumes that images declare, and the anonymous volumes of several replicas.

When Compose recreates a container, it passes these volumes on to the new container.  A new task
would get new, empty volumes instead.  So each volume gets a name that is derived from its service,
its path and the task's slot.  From then on it is a named volume like any other.

A single replica whose tasks overlap in an update gets no such name, which would end the overlap.
The leader keeps its volume once a task has written to it, as for a plain stack.
"""

import posixpath
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.project.mounts import UNNAMED
from swarmd.model.deployment.project import ADOPTED_LABEL, COMPOSE
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import STICKY
from swarmd.model.storage.path_names import name_anonymous_volume
from swarmd.model.storage.unnamed_volumes import (
    explain_obstacle,
    find_unnamed,
    is_overlapping_replica,
)
from swarmd.model.storage.volumes import REPLICA_SUFFIX, volumes

#: Maps a service's full name to paths in its containers.
Paths = Mapping[str, Collection[str]]


class Naming(NamedTuple):
    """What becomes of the volumes that have no name in the files."""

    #: The paths whose volumes get a name.
    kept: Paths
    #: The warning for each service whose tasks will each start with empty volumes.
    warnings: Mapping[str, str]
    #: The paths whose volumes stay anonymous, and which the leader keeps once they are written.
    left_to_leader: Paths


def make_source(stack: str, spec: api.ServiceSpec, path: str) -> str:
    """Return the name of the volume that keeps this path of the service."""
    name = name_anonymous_volume(spec["Name"].removeprefix(f"{stack}_"), path)
    # The suffix gives each replica its own volume.  A single replica gets it too, so that a later
    # `service scale` does not start a second server on the same files.
    return f"{stack}_{name}" + (REPLICA_SUFFIX if "Replicated" in spec["Mode"] else "")


def find_kept(stack: str, spec: api.ServiceSpec) -> dict[str, str]:
    """Return the volumes of a spec that `up` has named, by their paths in the container."""
    named = (volume for volume in volumes(spec) if volume.name.startswith(f"{stack}_{UNNAMED}"))
    return {posixpath.normpath(volume.target): volume.name for volume in named}


def plan_names(
    specs: StackSpecs,
    declared: Paths,
    deployed: Mapping[str, api.ServiceSpec],
    completed: Collection[str],
    bindable: Collection[str] = (),
) -> Naming:
    """Decide which unnamed volumes get a name.  Raises ComposeError.

    `declared` has the `VOLUME` paths of each service's image.  `completed` names the services that
    have run to their end.  They get no new mount, because that would run them again.
    `bindable` names those whose anonymous volumes the leader is able to keep.
    """
    services = specs.services
    paths_to_name = {}
    warnings = {}
    left_to_leader = {}
    for name, spec in services.items():
        paths = sorted(find_unnamed(name, services, declared))
        if not paths or spec["Labels"].get(COMPOSE) != "yes":
            continue
        already_named = (
            find_kept(specs.stack, deployed[name]).keys() & paths if name in deployed else set()
        )
        obstacle = explain_obstacle(name, services)
        if obstacle and already_named:
            raise specs.declared[f"service {name}"].refusal(
                f"it would start without its data at {min(already_named)}, because {obstacle}: undo that. "
                "If it keeps nothing there, mount a tmpfs at that path"
            )
        if name in completed and not already_named:
            obstacle = "a new mount would run it again"
        if name in bindable and is_overlapping_replica(spec):
            left_to_leader[name] = paths
        elif obstacle:
            warnings[name] = (
                f"Each new task of {name} starts empty at {', '.join(paths)}, because {obstacle}. "
                "If it keeps data there, mount a named volume"
            )
        else:
            paths_to_name[name] = paths
    return Naming(paths_to_name, warnings, left_to_leader)


def add_mounts(specs: StackSpecs, kept: Paths) -> StackSpecs:
    """Return the specs with a named volume at each `kept` path.

    Replicated services become sticky, which keeps each replica on the node that has its volumes.
    """
    services = dict(specs.services)
    for name in services.keys() & kept.keys():
        spec = services[name]
        mounts = [
            mount
            for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
            if posixpath.normpath(mount["Target"]) not in kept[name]
        ]
        mounts += [
            {
                "Type": "volume",
                "Source": make_source(specs.stack, spec, path),
                "Target": path,
                "VolumeOptions": {"Labels": {NAMESPACE_LABEL: specs.stack}},
            }
            for path in kept[name]
        ]
        template = spec["TaskTemplate"]
        template = {**template, "ContainerSpec": {**template["ContainerSpec"], "Mounts": mounts}}
        labels = {STICKY: "yes"} if "Replicated" in spec["Mode"] else {}
        services[name] = {**spec, "Labels": labels | spec["Labels"], "TaskTemplate": template}
    return replace(specs, services=services)


def label_adopted(specs: StackSpecs, adopted: Paths) -> StackSpecs:
    """Record in a label of each spec the paths whose anonymous volumes move into named ones.

    The leader reads the label to decide whether it must refuse a rollback.
    """
    services = dict(specs.services)
    for name, spec in services.items():
        if paths := ":".join(sorted(adopted.get(name, ()))):
            services[name] = {**spec, "Labels": {**spec["Labels"], ADOPTED_LABEL: paths}}
    return replace(specs, services=services)
