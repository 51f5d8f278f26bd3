"""Tracks the images that no registry has: which may be copied, and which nodes hold them.

An image is such a *local* image if `swarmd up` has built it, if a spec names it by its id, or if a
spec names it by a tag under which a node has found an image without a registry's digest.  A
*version* is one stored spec of a service.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.engine.archive import pinned_digest
from swarmd.model.ids import NodeID, ServiceID, Version
from swarmd.model.names import STACK_IMAGE_LABEL, built_parts, is_mutable, short_image
from swarmd.model.node import Node, NodeState, Role
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import SHARE_IMAGE, is_one_off, shares_image
from swarmd.model.spec import ServiceSpec
from swarmd.store.entry import Change, PutSpec
from swarmd.store.saves import find_data
from swarmd.store.stacks import content_at
from swarmd.store.view import View


def _is_local(stored: StoredSpec) -> bool:
    """Return whether no registry is known to have the version's image."""
    image = stored.spec.image
    if is_mutable(image):
        return bool(stored.local_images) and not stored.digest
    return _is_id(image) or built_parts(image) is not None


def _is_id(image: str) -> bool:
    return bool(image) and image == pinned_digest(image)


def list_local_specs(view: View) -> list[StoredSpec]:
    """Return the versions from which a task could start next, if no registry has their image."""
    return [
        stored
        for service in view.services().values()
        for stored in _list_local_versions(view, service)
    ]


def list_saved_specs(view: View) -> list[StoredSpec]:
    """Return the versions that a rollback with data could restore, if their image may be local.

    Such a rollback returns to a *save*: a snapshot or backup of a stack's data from before a
    release.
    """
    specs = {}
    for stack in view.stacks():
        stack_saves = find_data(view, stack)
        for save in filter(None, (*stack_saves.complete, stack_saves.pending)):
            for stack_object in content_at(view, stack, save.revision).values():
                if stack_object.service:
                    key = (stack_object.service.service_id, stack_object.service.version)
                    specs[key] = view.stored_spec(*key) or stack_object.service
    # A spec that comes from a stack revision may lack `local_images`, which the nodes report later.
    # So any tag without a digest counts as local here.
    return [
        stored
        for stored in specs.values()
        if _is_local(stored) or (is_mutable(stored.spec.image) and not stored.digest)
    ]


def _list_local_versions(view: View, service: Service) -> list[StoredSpec]:
    """Return the service's current and active versions whose image no registry has."""
    specs = list(filter(_is_local, view.specs_of(service.id).values()))
    if not specs or is_one_off(view.spec(service).labels):
        return []
    used = {task.spec_version for task in view.tasks_of(service.id).values() if task.is_active}
    return [stored for stored in specs if stored.version in (service.spec_version, *used)]


def may_share(spec: ServiceSpec) -> bool:
    """Return whether a copy from another node may be used for the spec's image.

    A job whose image is a tag gets no copy, because each run takes the newest image of that tag.
    """
    follows_tag = spec.mode.kind.is_job and is_mutable(spec.image)
    return spec.labels.get(SHARE_IMAGE) != "no" and not follows_tag


def _choose_shared_image(view: View, stored: StoredSpec) -> str:
    """Return the id of the image that nodes may copy from each other for this version, or "".

    The result is stored in `StoredSpec.shared_image`.  Without `--share-image`, a service gets
    copies only of an image that it has run.  The id behind a tag is taken only from a manager's
    report, because a worker could name any image.
    """
    spec = stored.spec
    if not (may_share(spec) and may_share(view.spec(view.services()[stored.service_id]))):
        return ""
    if _is_id(spec.image):
        return spec.image if shares_image(spec.labels) or _has_run(view, stored) else ""
    ids_on_managers = (
        image_id
        for node_id, image_id in stored.local_images.items()
        if (node := view.node(node_id)) and node.role is Role.MANAGER
    )
    return stored.shared_image or next(ids_on_managers, "")


def _has_run(view: View, stored: StoredSpec) -> bool:
    """Return whether any version of the service has run this image id."""
    same_image_versions = {other.version: other for other in _list_same_image(view, stored)}
    tasks = view.tasks_of(stored.service_id).values()
    return any(other.shared_image for other in same_image_versions.values()) or any(
        task.running_at and task.spec_version in same_image_versions for task in tasks
    )


def _list_same_image(view: View, stored: StoredSpec) -> list[StoredSpec]:
    """Return the version, followed by the service's versions known to have the same image."""
    image = stored.spec.image
    if is_mutable(image):
        return [stored]
    others = view.specs_of(stored.service_id).values()
    return [stored, *(other for other in others if other.spec.image == image)]


def plan_records(
    view: View,
    local_specs: Iterable[StoredSpec],
    found: Mapping[tuple[ServiceID, Version], tuple[NodeID, ...]],
) -> list[Change]:
    """Return the changes that record which images may be copied, and where they were found.

    `found` maps a service's id and version to the nodes that have that version's image.
    """
    changes: list[Change] = []
    for stored in local_specs:
        changed = replace(
            stored,
            shared_image=_choose_shared_image(view, stored),
            image_nodes=found.get((stored.service_id, stored.version), stored.image_nodes),
        )
        if changed != stored:
            changes.append(PutSpec(record=changed))
    return changes


def is_copied(stored: StoredSpec) -> bool:
    """Return whether the version's image can be copied from one node to another."""
    return bool(stored.shared_image or built_parts(stored.spec.image))


def may_keep(stored: StoredSpec, node: Node) -> bool:
    """Return whether a node without a task of this version may receive a copy of its image.

    Constraints may be what keeps a deployer with limited rights off the managers.  So copies go
    only to nodes that meet the constraints, unless the service has `--share-image`.
    """
    return shares_image(stored.spec.labels) or matches(stored.spec.constraints, node)


def is_useful_on(stored: StoredSpec, node: Node) -> bool:
    """Return whether a task could start because this node has the image."""
    is_source = node.role is Role.MANAGER and shares_image(stored.spec.labels)
    return is_source or is_copied(stored) or matches(stored.spec.constraints, node)


def _list_running_nodes(view: View, stored: StoredSpec) -> set[NodeID]:
    """Return the nodes that have the version's image because they run it."""
    tasks = view.tasks_of(stored.service_id).values()
    return {
        task.node_id for task in tasks if task.is_running and task.spec_version == stored.version
    }


def locate_images(view: View, service: Service) -> Iterator[tuple[StoredSpec, list[Node] | None]]:
    """Yield each version whose image no registry has, with the living nodes that have it.

    The list is None until the leader has looked for the image.
    """
    for stored in _list_local_versions(view, service):
        node_lists = (other.image_nodes for other in _list_same_image(view, stored))
        recorded_node_ids = next((nodes for nodes in node_lists if nodes is not None), None)
        if recorded_node_ids is None:
            yield stored, None
            continue
        node_ids = sorted({*recorded_node_ids, *_list_running_nodes(view, stored)})
        nodes = filter(None, map(view.node, node_ids))
        yield stored, [node for node in nodes if _is_alive(node) and is_useful_on(stored, node)]


def _is_alive(node: Node) -> bool:
    return node.status.state is NodeState.READY and node.status.engine_reachable


def list_other_nodes(view: View, stored: StoredSpec, node_id: str) -> Iterator[Node]:
    """Yield the nodes other than `node_id` to which a task of this version might move."""
    if stored.spec.mode.kind.is_per_node:
        return
    for node in view.nodes().values():
        if node.id != node_id and node.is_ready and matches(stored.spec.constraints, node):
            yield node


def describe_missing_image(view: View, service: Service, node_id: str) -> str:
    """Explain why the service would find no image elsewhere if this node died.

    Return an empty string if it would find one.
    """
    for stored, nodes in locate_images(view, service):
        image = stored.spec.image
        if nodes is None:
            # The leader has not looked for the image yet.  Until then, only an image that is named
            # by its id counts as missing: `swarmd up` distributes the images that it builds, and
            # other nodes may have an image that is named by a tag.
            is_missing = _is_id(image) and _list_running_nodes(view, stored) <= {node_id}
        else:
            is_missing = all(node.id == node_id for node in nodes)
        if is_missing and any(list_other_nodes(view, stored, node_id)):
            return f"no registry has its image {name_image(stored)}, and no other node has a copy"
    return ""


def describe_lost_image(view: View, service: Service) -> str:
    """Explain why the service's next task would find no image, or return "" if a node has it."""
    for stored, nodes in locate_images(view, service):
        if nodes == [] and stored.version == service.spec_version:
            return f"no registry and no node that is up has the image {name_image(stored)}"
    return ""


def name_image(stored: StoredSpec) -> str:
    """Return the name of the version's image for use in a message.

    An image id is replaced by the name in the stack's file.
    """
    image = stored.spec.image
    name_in_file = stored.spec.labels.get(STACK_IMAGE_LABEL, "") if _is_id(image) else ""
    return short_image(name_in_file or image)
