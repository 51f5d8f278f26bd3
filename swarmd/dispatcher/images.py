"""Decides which nodes get an image, and which images the swarm still needs.

A *build* is an image that `swarmd up` has built, and that no registry has.  A *spared* image must
not be pruned, however full a disk is.  An image's *family* is the part of its name that all its
versions share.  A *pre-pull* fetches a new image on the nodes before an update stops any task.
"""

from collections.abc import Container, Iterator, Mapping, Sequence

import msgspec

from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.control.reap import list_needed_versions
from swarmd.model.deployment.stack import CONVERGED
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL, built_parts, is_mutable, registry_of, short_image
from swarmd.model.node import Node, NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import (
    DEFAULT_PRUNE_AT,
    NEVER_PRUNE,
    PRE_PULL,
    pre_pull_timeout,
    prune_threshold,
)
from swarmd.model.spec import SECOND
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.task import Task, TaskState
from swarmd.store.entry import Change, PutService
from swarmd.store.stacks import list_revised_specs
from swarmd.store.view import View

#: The number of nodes that keep a copy of an image that no registry has.
COPIES = 3
#: The timeout of a pre-pull that no label has asked for.
DEFAULT_PRE_PULL_TIMEOUT = 1800 * SECOND
#: The states in which a task may still be waiting for its image.
_BEFORE_IMAGE = (TaskState.ASSIGNED, TaskState.ACCEPTED, TaskState.PREPARING)


class ImageNeeds(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's answer to a node that may have to free its disk."""

    #: the references and ids that stay, however full the disk is
    spared: Sequence[str] = ()
    #: the built images that only older revisions name, oldest first
    old: Sequence[str] = ()
    #: the disk usage in percent above which images are pruned, by `_family`; if several services
    #: share a family, the highest of their thresholds counts
    thresholds: Mapping[str, int] = {}
    #: those of `spared` that only stacks with a TTL need, unless their pruning is off
    expiring: Sequence[str] = ()

    def is_pruned(self, reference: str) -> bool:
        """Return whether the reference is a version of a service's image that may be pruned."""
        return self.thresholds.get(_family(reference), NEVER_PRUNE) < NEVER_PRUNE

    def list_disposable(self, held: Mapping[str, tuple[str, int]], percent: float) -> list[str]:
        """Return the keys of the images to remove from a disk that is `percent` full.

        `held` has the images that are not spared, oldest first, each with its reference and the
        threshold that it came with.  The result has the least useful first: builds that nothing
        names, then images that a registry has, then the builds of older revisions.
        """
        # A build that nothing names has the rank 0, and an image that a registry has the rank 1.
        old_build_ranks = {image: rank for rank, image in enumerate(self.old, 2)}
        ranks: dict[str, int] = {}
        for key, (reference, own_threshold) in held.items():
            # If the image came with a threshold of 0, that applies.  Otherwise the services'
            # current threshold applies, if there is one.
            threshold = (
                self.thresholds.get(_family(reference), own_threshold) if own_threshold else 0
            )
            if percent > threshold:
                ranks[key] = old_build_ranks.get(reference, 0) if built_parts(reference) else 1
        return sorted(ranks, key=lambda key: ranks[key])


def needs_pre_pull(view: View, service: Service) -> bool:
    """Return whether an update of the service begins by pulling its image.

    It does if a label asks for that, or if the image is new and a node's disk is filling up.
    """
    spec = view.spec(service)
    if PRE_PULL in spec.labels:
        return pre_pull_timeout(spec.labels) > 0
    version = service.previous_spec_version
    previous = view.stored_spec(service.id, version) if version else None
    if previous is None or previous.spec.image == spec.image:
        return False
    return any(
        node.description and node.description.is_disk_filling
        for node in view.nodes().values()
        if node.status.state is NodeState.READY
    )


def is_pre_pulling(service: Service) -> bool:
    """Return whether the service's update waits for its image."""
    status = service.update_status
    return status is not None and status.state.is_under_way and status.is_pulling


def pre_pull_ended(view: View, pulled: Service, error: str = "") -> Sequence[Change]:
    """Record the result of a pre-pull, unless the update no longer waits for it."""
    service = view.service(pulled.id)
    if not (service and service.update_status and is_pre_pulling(service)):
        return ()
    if service.spec_version != pulled.spec_version:
        return ()
    status = service.update_status.after_pull(error)
    record = msgspec.structs.replace(service, update_status=status)
    return (PutService(record=record, reason=Reason(Cause.PULL_ENDED)),)


def nodes_of(view: View, stored: StoredSpec) -> set[NodeID]:
    """Return the nodes that should run a task of this version of a spec."""
    tasks = view.tasks_of(stored.service_id).values()
    return {
        task.node_id for task in tasks if task.is_wanted and task.spec_version == stored.version
    }


def list_moving_versions(view: View, operation: Operation) -> list[StoredSpec]:
    """Return the versions of the tasks that a move will start on its node."""
    if operation.action is not Action.MOVE:
        return []
    return _list_home_versions(view, operation)


def list_mirrored_versions(view: View, mirror: Mirror, node_id: str) -> list[StoredSpec]:
    """Return the versions of the tasks that a fail-over to the mirror would start on this node."""
    has_copy = mirror.copy is not None and mirror.copy.node_id == node_id
    return _list_home_versions(view, mirror) if mirror.target == node_id or has_copy else []


def _list_home_versions(view: View, work: Mirror | Operation) -> list[StoredSpec]:
    """Return the versions of the active tasks that use the data which is moved or mirrored.

    `work.sharers` are the other services whose data stays on the same node as that of
    `work.service`.
    """
    names = (work.service, *work.sharers)
    keys = {
        (service.id, task.spec_version)
        for service in filter(None, map(view.service_named, names))
        for task in view.tasks_of(service.id).values()
        if task.is_active and (work.sharers or task.slot == work.slot)
    }
    return [view.specs_of(service_id)[version] for service_id, version in sorted(keys)]


def credentials(view: View, service: Service) -> str:
    """Return the service's credentials, if they were given for its image's registry."""
    return login_for(view, service, registry_of(view.spec(service).image))


def references(stored: StoredSpec) -> Iterator[str]:
    """Yield the references by which tasks of a spec may name their image, the preferred one first."""
    image = stored.spec.image
    if stored.digest and is_mutable(image):
        yield f"{image}@{stored.digest}"
    yield image


def short_name(reference: str) -> str:
    """Return the last part of the repository, which all spellings of a reference share."""
    name, _, _ = short_image(reference).partition(":")
    return name


def keepers(view: View) -> list[Node]:
    """Return the nodes that can keep images, in order of preference.

    The first `COPIES` of them keep a copy.  Managers come first, since they receive the uploads.
    Witnesses, the managers that only vote, come last: they get no copy, but may hold an upload.
    """
    ready = (node for node in view.nodes().values() if node.status.state is NodeState.READY)
    return sorted(ready, key=lambda node: (node.is_witness, node.member is None, node.id))


def is_fetching(view: View, images: Container[str]) -> bool:
    """Return whether an update or a task waits for a node that may be fetching one of these images."""
    return any(
        is_pre_pulling(service) or any(map(_is_preparing, view.tasks_of(service.id).values()))
        for service in view.services().values()
        if view.spec(service).image in images
    )


def _is_preparing(task: Task) -> bool:
    return task.is_wanted and task.state in _BEFORE_IMAGE


def needed(view: View, short_names: Container[str]) -> list[str]:
    """Return the needed references that have one of these names, and the needed image ids."""
    needs = rank_images(view, short_names)
    return sorted((*needs.spared, *needs.old))


def rank_images(view: View, short_names: Container[str]) -> ImageNeeds:
    """Return how much the swarm needs the images that have one of these names."""

    def has_listed_name(stored: StoredSpec) -> bool:
        return short_name(stored.spec.image) in short_names

    specs = _list_spared_specs(view)
    spared = {stored.spec.image for stored in specs if stored.spec.image.startswith("sha256:")}
    spared.update(stored.shared_image for stored in specs if stored.shared_image)
    expiring: set[str] = set()
    for stored in filter(has_listed_name, specs):
        has_ttl = stored.spec.labels.get(NAMESPACE_LABEL) in view.expiries()
        names = expiring if has_ttl and _get_threshold(stored) < NEVER_PRUNE else spared
        names.update(references(stored), stored.local_images.values())
    former_specs = list(filter(has_listed_name, _list_former_specs(view)))
    expiring -= spared
    spared |= expiring
    revised_specs = list(filter(has_listed_name, list_revised_specs(view)))
    # An image is as old as its last use.
    newest_first = dict.fromkeys(
        stored.spec.image for stored in reversed(former_specs + revised_specs)
    )
    old = [image for image in reversed(newest_first) if built_parts(image) and image not in spared]
    thresholds = {_family(stored.spec.image): _get_threshold(stored) for stored in revised_specs}
    # The highest threshold comes last, so it wins if several services share a family.
    current = sorted(
        filter(has_listed_name, map(view.current, view.services().values())), key=_get_threshold
    )
    thresholds |= {_family(stored.spec.image): _get_threshold(stored) for stored in current}
    return ImageNeeds(
        spared=sorted(spared), old=old, thresholds=thresholds, expiring=sorted(expiring)
    )


def list_spared_builds(view: View) -> list[str]:
    """Return the built images that no node may prune, and of which the leader makes copies."""
    return sorted(filter(built_parts, {stored.spec.image for stored in _list_spared_specs(view)}))


def _list_spared_specs(view: View) -> list[StoredSpec]:
    """Return the specs whose images must not be pruned.

    These are the specs in use.  For a service of a stack, they also include the latest release with
    another image, and the latest such release that converged.
    """
    former_versions = {(stored.service_id, stored.version) for stored in _list_former_specs(view)}
    specs = [
        spec for spec in view.all_specs() if (spec.service_id, spec.version) not in former_versions
    ]
    for stack, revisions in view.stacks().items():
        current_images = {
            service.name: view.spec(service).image for service in view.services_in(stack)
        }
        objects = view.stack_objects(stack).values() if current_images else ()
        converged_revisions = {
            revision.number
            for revision in revisions.values()
            if revision.outcome == CONVERGED and not revision.is_undecided
        }
        # The key is a service's name, and whether only converged revisions count.
        earlier_releases: dict[tuple[str, bool], StoredSpec] = {}
        for item in sorted(objects, key=lambda item: item.number):
            if item.service and item.service.spec.image != current_images.get(item.name):
                earlier_releases[item.name, False] = item.service
                if item.number in converged_revisions:
                    earlier_releases[item.name, True] = item.service
        specs += earlier_releases.values()
    return specs


def _list_former_specs(view: View) -> Iterator[StoredSpec]:
    """Yield the specs that only the task history has, and that are older than the last good release."""
    for service in view.services().values():
        specs = view.specs_of(service.id).values()
        image = view.spec(service).image
        good_versions = [
            stored.version for stored in specs if stored.proven_at and stored.spec.image != image
        ]
        if older := [stored for stored in specs if stored.version < max(good_versions, default=0)]:
            tasks = view.tasks_of(service.id).values()
            used = {task.spec_version for task in tasks if task.is_wanted or not task.is_terminal}
            needed_versions = {*used, *list_needed_versions(view, service)}
            for stored in older:
                # A version that runs a local tag stays in use.  Otherwise the name that protects
                # its image would be pruned, however empty the disk is, and no registry has a copy.
                is_local = bool(stored.local_images) and is_mutable(stored.spec.image)
                if stored.version not in needed_versions and not is_local:
                    yield stored


def _get_threshold(stored: StoredSpec) -> int:
    """Return the disk usage, in percent, above which the spec's old images are pruned."""
    return prune_threshold(stored.spec.labels) or DEFAULT_PRUNE_AT


def _family(reference: str) -> str:
    """Return the part of a reference that all versions of the image have in common."""
    return reference.rpartition(":")[0] if built_parts(reference) else short_name(reference)
