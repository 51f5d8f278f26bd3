"""Decides which nodes get an image, and which images the swarm still needs."""

from collections.abc import Container, Iterator, Sequence

import msgspec

from swarmd.dispatcher.control.logins import login_for
from swarmd.model.features import BUILT_IMAGES_LEVEL
from swarmd.model.ids import NodeID
from swarmd.model.names import built_parts, is_mutable, registry_of, short_image
from swarmd.model.node import Node, NodeState
from swarmd.model.reason import Cause, Reason
from swarmd.model.service import Service, StoredSpec
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.task import Task, TaskState
from swarmd.store.entry import Change, PutService
from swarmd.store.stacks import list_revised_specs
from swarmd.store.view import View

#: Nodes that keep each built image.
COPIES = 3
_BEFORE_IMAGE = (TaskState.ASSIGNED, TaskState.ACCEPTED, TaskState.PREPARING)


def is_pre_pulling(service: Service) -> bool:
    """Whether the service's update waits for its image."""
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
    """The nodes that should run a task of this version of a spec."""
    tasks = view.tasks_of(stored.service_id).values()
    return {t.node_id for t in tasks if t.is_wanted and t.spec_version == stored.version}


def list_moving_versions(view: View, operation: Operation) -> list[StoredSpec]:
    """The versions of the tasks that a move will start on its node."""
    if operation.action is not Action.MOVE:
        return []
    return _list_home_versions(view, operation)


def list_mirrored_versions(view: View, mirror: Mirror, node_id: str) -> list[StoredSpec]:
    """The versions of the tasks that a fail-over to the mirror would start on this node."""
    return _list_home_versions(view, mirror) if mirror.target == node_id else []


def _list_home_versions(view: View, work: Mirror | Operation) -> list[StoredSpec]:
    """The versions of the active tasks that use the home which is moved or mirrored."""
    names = (work.service, *work.sharers)
    keys = {
        (service.id, task.spec_version)
        for service in filter(None, map(view.service_named, names))
        for task in view.tasks_of(service.id).values()
        if task.is_active and (work.sharers or task.slot == work.slot)
    }
    return [view.specs_of(service_id)[version] for service_id, version in sorted(keys)]


def credentials(view: View, service: Service) -> str:
    """The service's credentials, if they were given for its image's registry."""
    return login_for(view, service, registry_of(view.spec(service).image))


def references(stored: StoredSpec) -> Iterator[str]:
    """The references by which tasks of a spec may name their image, the preferred one first."""
    image = stored.spec.image
    if stored.digest and is_mutable(image):
        yield f"{image}@{stored.digest}"
    yield image


def short_name(reference: str) -> str:
    """The last part of the repository, which all spellings of a reference share."""
    return short_image(reference).partition(":")[0]


def keepers(view: View) -> list[Node]:
    """The nodes that can keep built images.  The first `COPIES` do: managers, since they get uploads.

    Witnesses come last.  They get no copy, but may have an upload.
    """
    ready = (node for node in view.nodes().values() if node.status.state is NodeState.READY)
    capable = (node for node in ready if node.feature_level >= BUILT_IMAGES_LEVEL)
    return sorted(capable, key=lambda node: (node.is_witness, node.member is None, node.id))


def needed_builds(view: View) -> list[str]:
    """The built images that a stored spec or a revision of a stack names."""
    specs = (*view.all_specs(), *list_revised_specs(view))
    return sorted(filter(built_parts, {stored.spec.image for stored in specs}))


def is_fetching(view: View, images: Container[str]) -> bool:
    """Whether an update or a task waits for a node that may be fetching one of these images."""
    return any(
        is_pre_pulling(service) or any(map(_is_preparing, view.tasks_of(service.id).values()))
        for service in view.services().values()
        if view.spec(service).image in images
    )


def _is_preparing(task: Task) -> bool:
    return task.is_wanted and task.state in _BEFORE_IMAGE


def needed(view: View, short_names: Container[str]) -> list[str]:
    """The references of all stored specs that have one of these names, and the ids of images."""
    used = {reference for stored in view.all_specs() for reference in references(stored)}
    named = (stored for stored in view.all_specs() if short_name(stored.spec.image) in short_names)
    used.update(image_id for stored in named for image_id in stored.local_images.values())
    used.update(needed_builds(view))
    return sorted(r for r in used if short_name(r) in short_names or r.startswith("sha256:"))
