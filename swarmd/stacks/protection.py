"""Finds the settings that `swarmd protect` has given a stack.  This module does no I/O.

A stack's *protection* consists of the labels that ask for backups and mirrors of its services'
data.  A service's *home* is the node that has that data.
"""

from swarmd.model.settings import home_label, is_one_off
from swarmd.model.spec import ModeKind, ServiceSpec
from swarmd.model.storage.protection import Protection
from swarmd.model.storage.volumes import PROTECTED
from swarmd.stacks.content import REMOVE, revisions
from swarmd.store.homes import homes_of
from swarmd.store.stacks import content_at
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts, list_own_volumes


def find_protection(view: View, stack: str) -> Protection:
    """Return the protection of the stack's services, or the one they had before their removal."""
    specs = list(filter(_can_be_marked, map(view.spec, view.services_in(stack))))
    specs = specs or _list_removed_specs(view, stack)
    return {spec.name: spec.labels for spec in specs if spec.labels.get(PROTECTED)}


def list_last_specs(view: View, stack: str) -> list[ServiceSpec]:
    """Return the current spec of each service of the stack, then the last spec of each removed one."""
    specs = map(view.spec, view.services_in(stack))
    specs_by_name = {spec.name: spec for spec in specs if not is_one_off(spec.labels)}
    versions = view.stack_objects(stack).values()
    for version in sorted(versions, key=lambda version: -version.number):
        if version.service:
            specs_by_name.setdefault(version.name, version.service.spec)
    return list(specs_by_name.values())


def _can_be_marked(spec: ServiceSpec) -> bool:
    """Whether the spec can carry the label `PROTECTED`.  A global service or a job cannot."""
    return spec.mode.kind is ModeKind.REPLICATED and not is_one_off(spec.labels)


def _list_removed_specs(view: View, stack: str) -> list[ServiceSpec]:
    """Return the specs that a removed stack had last.

    The result is empty if their data was deleted, or the stack was handed back to Docker Compose.
    """
    handover = view.handovers().get(stack)
    if handover and handover.is_returned:
        return []
    for revision in reversed(revisions(view, stack)):
        content = content_at(view, stack, revision.number).values()
        specs = [member.service.spec for member in content if member.service]
        specs = list(filter(_can_be_marked, specs))
        if specs and revision.action != REMOVE:
            return specs if _has_data(view, specs) else []
    return []


def _has_data(view: View, specs: list[ServiceSpec]) -> bool:
    """Whether the services' data still exists, or is recorded as lost.

    A node stays labelled as a home even after the volumes on it are removed.  So the volumes'
    records decide, if the services have volumes.  Otherwise the data is assumed to exist as long as
    any node has the label.
    """
    if any(home_label(spec.name, 1) in view.losses() for spec in specs):
        return True
    homes = [node for spec in specs for node in homes_of(view, home_label(spec.name, 1))]
    if not any(map(list_kept_mounts, specs)):
        return bool(homes)
    volumes = (
        volume
        for node in homes
        for spec in specs
        for volume in list_own_volumes(view, spec, 1, node)
    )
    return any(volume.record and volume.record.node_id for volume in volumes)
