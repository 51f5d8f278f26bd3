"""Finds the paths at which a project's services get anonymous volumes, and whether names can keep them.

`swarmd up` asks this before it names such volumes, and the leader before it follows an image's tag.
`declared` has the `VOLUME` paths of each service's image.
"""

import posixpath
from collections.abc import Collection, Iterator, Mapping

from swarmd.model.containers.container_options import PARTNER_LABELS, VOLUMES_FROM
from swarmd.model.settings import CANARY, ONE_SHOT, STICKY, is_autoscaled
from swarmd.model.storage.volumes import Spec, volumes


def list_lost_paths(
    name: str,
    services: Mapping[str, Spec],
    declared: Mapping[str, Collection[str]],
    former: Collection[str],
) -> list[str]:
    """Return the paths where a service would lose data if it got a new image without `swarmd up`.

    `former` are the `VOLUME` paths of its former image.  If the service cannot keep its volumes
    anyway, these paths are left out, because `up` has already warned of them.
    """
    paths = find_unnamed(name, services, declared)
    if explain_obstacle(name, services) or services[name]["Labels"].get(ONE_SHOT) == "yes":
        paths = paths.intersection(declared[name]).difference(former)
    return sorted(paths)


def list_mounted_paths(spec: Spec) -> set[str]:
    """Return the paths at which the spec has a mount of any kind."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    return {posixpath.normpath(mount["Target"]) for mount in mounts}


def find_unnamed(
    name: str, services: Mapping[str, Spec], declared: Mapping[str, Collection[str]]
) -> set[str]:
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


def _list_volumes_from_sources(name: str, services: Mapping[str, Spec]) -> Iterator[str]:
    """Yield the services whose volumes a service gets by `volumes_from`, directly or not."""
    reached = [name]
    for borrower in reached:
        for lender in list_partners(services[borrower], [VOLUMES_FROM]):
            if lender in services and lender not in reached:
                reached.append(lender)
                yield lender


def explain_obstacle(name: str, services: Mapping[str, Spec]) -> str:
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


def is_overlapping_replica(spec: Spec) -> bool:
    """Return whether only `start-first` or a canary keeps a single replica's volumes unnamed."""
    is_single = "Replicated" in spec["Mode"] and not has_replicas(spec)
    is_free = spec["Labels"].get(STICKY) == "no"
    return is_single and bool(_explain_own_obstacle(spec)) and not (is_free or list_partners(spec))


def _explain_own_obstacle(spec: Spec) -> str:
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


def has_replicas(spec: Spec) -> bool:
    """Return whether a service is meant to run several replicas."""
    replicas = spec["Mode"].get("Replicated", {}).get("Replicas") or 0
    return replicas > 1 or is_autoscaled(spec["Labels"])


def list_partners(spec: Spec, kinds: Collection[str] = PARTNER_LABELS) -> list[str]:
    """Return the services whose namespaces or volumes the spec's tasks share.

    `kinds` are the container labels from which the names of those services are read.
    """
    labels = spec["TaskTemplate"]["ContainerSpec"].get("Labels", {})
    entries = ",".join(labels.get(label, "") for label in kinds).split(",")
    return [entry.partition(":")[0] for entry in entries if entry]
