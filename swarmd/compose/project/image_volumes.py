"""Names the volumes that images declare, and the anonymous volumes of several replicas.

When Compose recreates a container, it passes these volumes on to the new container.  A new task
would get new, empty volumes instead.  So each volume gets a name that is derived from its service,
its path and the task's slot.  From then on it is a named volume like any other.

A single replica whose tasks overlap in an update gets no such name, which would end the overlap.
The leader keeps its volume once a task has written to it, as for a plain stack.
"""

import posixpath
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.project.data import has_replicas, list_partners
from swarmd.compose.project.mounts import UNNAMED
from swarmd.model.containers.container_options import VOLUMES_FROM
from swarmd.model.deployment.project import ADOPTED_LABEL, COMPOSE
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import CANARY, ONE_SHOT, STICKY
from swarmd.model.storage.path_names import name_anonymous_volume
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
        paths = sorted(_find_unnamed(name, services, declared))
        if not paths or spec["Labels"].get(COMPOSE) != "yes":
            continue
        already_named = (
            find_kept(specs.stack, deployed[name]).keys() & paths if name in deployed else set()
        )
        obstacle = _explain_obstacle(name, services)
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


def list_lost_paths(
    name: str, services: Mapping[str, api.ServiceSpec], declared: Paths, former: Collection[str]
) -> list[str]:
    """Return the paths where a service would lose data if it got a new image without `plan_names`.

    `former` are the `VOLUME` paths of its former image.  If the service cannot keep its volumes
    anyway, these paths are left out, because `plan_names` has already warned of them.
    """
    paths = _find_unnamed(name, services, declared)
    if _explain_obstacle(name, services) or services[name]["Labels"].get(ONE_SHOT) == "yes":
        paths = paths.intersection(declared[name]).difference(former)
    return sorted(paths)


def add_mounts(specs: StackSpecs, kept: Paths) -> StackSpecs:
    """Return the specs with a named volume at each `kept` path.

    Replicated services become sticky, which keeps each replica on the node that has its volumes.
    """
    services = dict(specs.services)
    for name in services.keys() & kept.keys():
        spec = services[name]
        mounts = [mount for mount in _get_mounts(spec) if _get_path(mount) not in kept[name]]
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


def list_mounted_paths(spec: api.ServiceSpec) -> set[str]:
    """Return the paths at which the spec has a mount of any kind."""
    return set(map(_get_path, _get_mounts(spec)))


def _get_mounts(spec: api.ServiceSpec) -> list[api.Mount]:
    return list(spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()))


def _get_path(mount: api.Mount) -> str:
    return posixpath.normpath(mount["Target"])


def _find_unnamed(name: str, services: Mapping[str, api.ServiceSpec], declared: Paths) -> set[str]:
    """Return the paths at which a service would get anonymous volumes.

    Only a mount at the very same path replaces an image's volume.  A mount above it does not.
    """
    spec = services[name]
    container = spec["TaskTemplate"]["ContainerSpec"]
    files = container.get("Configs", []) + container.get("Secrets", [])
    covered = {file.get("File", {}).get("Name") for file in files}
    covered.update(list_mounted_paths(spec))
    for lender in _list_volumes_from_sources(name, services):
        covered.update(declared.get(lender, ()), list_mounted_paths(services[lender]))
    anonymous = (volume for volume in volumes(spec) if volume.is_writable and not volume.name)
    anonymous_paths = {posixpath.normpath(volume.target) for volume in anonymous}
    return anonymous_paths | (set(declared.get(name, ())) - covered)


def _list_volumes_from_sources(name: str, services: Mapping[str, api.ServiceSpec]) -> Iterator[str]:
    """Yield the services whose volumes a service gets by `volumes_from`, directly or not."""
    reached = [name]
    for borrower in reached:
        for lender in list_partners(services[borrower], [VOLUMES_FROM]):
            if lender in services and lender not in reached:
                reached.append(lender)
                yield lender


def _explain_obstacle(name: str, services: Mapping[str, api.ServiceSpec]) -> str:
    """Return why a service's task cannot hand a volume to its successor, or "" if it can."""
    if obstacle := _explain_own_obstacle(services[name]):
        return f"it {obstacle}"
    # Partners are services that share namespaces or volumes.  Find all that are linked to this one.
    pairs = [
        {key, other}
        for key, partner_spec in services.items()
        for other in list_partners(partner_spec)
    ]
    linked = {name}
    while newly_linked := set[str]().union(*(pair for pair in pairs if pair & linked)) - linked:
        linked |= newly_linked
    # The linked services must run on the same node, which only a shared home can guarantee.
    for other in sorted((linked - {name}) & services.keys()):
        partner_spec = services[other]
        own_spec = services[name]
        has_same_mode = partner_spec["Mode"].keys() == own_spec["Mode"].keys()
        if (
            _explain_own_obstacle(partner_spec)
            or has_replicas(partner_spec)
            or has_replicas(own_spec)
            or not has_same_mode
        ):
            return f"it cannot be tied to one node with its partner {other}"
    return ""


def is_overlapping_replica(spec: api.ServiceSpec) -> bool:
    """Return whether only `start-first` or a canary keeps a single replica's volumes unnamed."""
    is_single = "Replicated" in spec["Mode"] and not has_replicas(spec)
    is_free = spec["Labels"].get(STICKY) == "no"
    return is_single and bool(_explain_own_obstacle(spec)) and not (is_free or list_partners(spec))


def _explain_own_obstacle(spec: api.ServiceSpec) -> str:
    orders = [
        config.get("Order")
        for config in (spec.get("UpdateConfig"), spec.get("RollbackConfig"))
        if config
    ]
    if spec["Mode"].keys().isdisjoint(("Replicated", "Global")):
        return "is a job"
    if "start-first" in orders:
        return "has the order start-first"
    return "has a canary" if spec["Labels"].get(CANARY) else ""
