"""Copies objects into stack revisions, and finds the objects of a revision.

A *revision* is a numbered snapshot of a stack.  A log entry only names the objects that a revision
has changed, and their content is copied when the entry is applied.  So the log carries a spec or a
config only once, and the object and its snapshot share the content in memory.
"""

from collections.abc import Mapping
from operator import attrgetter, itemgetter

from msgspec.structs import replace

from swarmd.model.deployment.stack import EXPIRE, StackObject
from swarmd.model.service import StoredSpec
from swarmd.model.spec import ServiceSpec
from swarmd.store.view import View


def with_content(view: View, version: StackObject) -> StackObject:
    """Return `version` with the content of the object that it refers to, unless it has content."""
    if version.service or version.network or version.secret or version.config:
        return version
    if service := view.service(version.object_id):
        return replace(
            version,
            service=view.stored_spec(service.id, service.spec_version),
            network_names=network_names(view, view.spec(service)),
            registry_auth=service.registry_auth,
            registry=service.registry,
        )
    if network := view.network(version.object_id):
        return replace(version, network=network.spec)
    if secret := view.secret(version.object_id):
        return replace(version, secret=replace(secret, sealed=b"", key=b""))
    return replace(version, config=view.config(version.object_id))


def network_names(view: View, spec: ServiceSpec) -> tuple[str, ...]:
    """Return the names of a spec's networks, in its order."""
    targets = [config.target for config in spec.task_template.networks]
    return tuple(
        network.spec.name if (network := view.network(target)) else target for target in targets
    )


def list_revised_specs(view: View) -> list[StoredSpec]:
    """Return the specs in the revisions of all stacks that have not expired, oldest first."""
    dated: list[tuple[int, int, StoredSpec]] = []
    for stack, revisions in view.stacks().items():
        times = {revision.number: revision.created_at for revision in revisions.values()}
        *_, newest = revisions.values()
        if newest.action != EXPIRE:
            dated += (
                (times.get(item.number, 0), item.number, item.service)
                for item in view.stack_objects(stack).values()
                if item.service
            )
    dated.sort(key=itemgetter(0, 1))  # by the revision's time, and then by its number
    return [stored for _time, _number, stored in dated]


def content_at(view: View, stack: str, number: int) -> Mapping[tuple[str, str], StackObject]:
    """Return the objects of a stack at a revision, by kind and name."""
    versions = sorted(view.stack_objects(stack).values(), key=attrgetter("number"))
    newest = {
        (version.kind, version.name): version for version in versions if version.number <= number
    }
    # A version without an object id records that the object was removed from the stack.
    return {key: newest[key] for key in sorted(newest) if newest[key].object_id}
