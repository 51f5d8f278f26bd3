"""Keeps a protected project's data in one unit, and gives new data the same protection.

*Protection* is the set of labels for backups and mirrors that `swarmd protect` has put on the
services.  A *group* is a set of services that share data.  A *unit* is one or more groups that are
kept on one node, their *home*, and are backed up together.  The label `SHARED_HOME` names the
service that owns the home.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.model.containers.container_options import NETWORK_OF, RUNTIME
from swarmd.model.storage.protection import Protection, add_protection, has_own_settings
from swarmd.model.storage.volumes import SHARED_HOME, volumes


def keep_protection(specs: StackSpecs, protection: Protection) -> StackSpecs:
    """Return the specs with the labels of the project's protection, if it has one."""
    if not protection:
        return specs
    labels = add_protection(specs.services, protection)
    services = dict(specs.services)
    for name, spec in specs.services.items():
        services[name] = {**spec, "Labels": labels[name]}
    return replace(specs, services=services)


def link_protected(
    services: Mapping[str, api.ServiceSpec],
    groups: Sequence[Collection[str]],
    protection: Protection,
    may_join: Callable[[api.ServiceSpec, str], bool],
) -> Iterator[tuple[str, str]]:
    """Yield pairs of services whose groups are merged, so that they are protected as one unit.

    Groups are merged if they were one unit before, or if one is new and fits the largest unit.
    `may_join` says whether a spec's data could be at the home of a service.
    """
    homes = {
        name: labels[SHARED_HOME] for name, labels in protection.items() if SHARED_HOME in labels
    }
    sizes = Counter(homes.values())
    # Sort the homes, so that the choice between two units of equal size is always the same.
    largest_home = max(sorted(sizes), key=lambda home: sizes[home], default="")
    largest_unit = [spec for name, spec in services.items() if homes.get(name) == largest_home]
    first_members: dict[str, str] = {}
    for names in groups:
        specs = [services[name] for name in sorted(names) if name in services]
        owner = min((homes[name] for name in names if name in homes), default="")
        if not owner and all(
            _fits_unit(spec, largest_unit) and may_join(spec, largest_home) for spec in specs
        ):
            owner = largest_home
        has_separate_settings = owner not in names and any(
            has_own_settings(spec["Labels"]) for spec in specs
        )
        if owner and not has_separate_settings:
            # Link one member of this group to a member of the first group with the same owner.
            member = specs[0]["Name"]
            yield member, first_members.setdefault(owner, member)


def _fits_unit(spec: api.ServiceSpec, unit: Sequence[api.ServiceSpec]) -> bool:
    """Return whether a spec surely runs wherever the unit does.  `swarmd protect` decides the rest."""
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    binds = (mount for mount in container.get("Mounts", ()) if mount["Type"] == "bind")
    return (
        "Replicated" in spec["Mode"]
        and _list_constraints([spec]) <= _list_constraints(unit)
        and not template.get("Resources", {}).get("Reservations")
        and all(mount.get("ReadOnly") for mount in binds)
        and all(volume.is_local and not volume.device for volume in volumes(spec))
        and all(network["Target"] != "host" for network in template.get("Networks", ()))
        and container.get("Labels", {}).keys().isdisjoint((NETWORK_OF, RUNTIME))
    )


def _list_constraints(specs: Sequence[api.ServiceSpec]) -> set[str]:
    placements = (spec["TaskTemplate"]["Placement"] for spec in specs)
    return {text for placement in placements for text in placement.get("Constraints", ())}
