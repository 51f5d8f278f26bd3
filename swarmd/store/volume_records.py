"""Finds the records of a slot's kept volumes, and stores them.

A *slot* is one replica of a service.  A *sticky* slot stays on its *home*, the node with its data,
and is identified by that node's *home label*, such as `swarmd.home.db.1`.

A *kept volume* is a named local volume that a sticky slot writes to.  Its record says which node
has the current copy, and which nodes have other copies (see `model.storage.volume_record`).  Each
copy has a *stamp*, a file with the record's id and a *generation*.  The generation grows when
another copy becomes the current one.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmd.lib.memo import Memo
from swarmd.model.cluster import to_logical_time
from swarmd.model.deployment.project import is_compose
from swarmd.model.ids import NO_NODE, ServiceID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Availability, Node, NodeSpec, Role
from swarmd.model.settings import home_label, home_service, is_sticky
from swarmd.model.spec import ServiceSpec, VolumeOptions
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.stamps import Condition, KeptMount
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import (
    PROTECTED,
    REPLICA_SUFFIX,
    SHARED_HOME,
    VOLUME_NAME,
    home_slot,
    volumes,
)
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutVolume
from swarmd.store.marks import with_remote_volume
from swarmd.store.old_copies import expand_source, list_home_members
from swarmd.store.view import View

#: A stand-in for the home of a slot that has none.  No record has a volume name that was expanded
#: with this node.
_NO_HOME = Node(
    id=NO_NODE, spec=NodeSpec(labels={}, role=Role.WORKER, availability=Availability.ACTIVE)
)


class KeptVolume(NamedTuple):
    """A volume that a slot writes to."""

    name: str
    #: the stack that declares the volume (see `KeptMount`)
    stack: str
    record: VolumeRecord | None


def next_generation(view: View, record: VolumeRecord | None, now: Timestamp) -> int:
    """Return a number for the volume's next generation."""
    latest = 0
    if record:
        latest = max([record.generation, *(copy.generation for copy in record.copies)])
    return max(to_logical_time(view.cluster, now), latest + 1)


def store_record(view: View, record: VolumeRecord) -> Iterator[Change]:
    """Yield the change that writes a record, or deletes it if it no longer tracks any copy."""
    is_given_up = not record.homes and (
        record.condition is Condition.MISSING or record.condition.awaits_stamp
    )
    has_current = view.node(record.node_id) is not None and not is_given_up
    has_copies = any(view.node(copy.node_id) for copy in record.copies)
    # The record also stays while a loss is open, because the lost host may return with its copy.
    if has_current or has_copies or (record.node_id and has_open_loss(view, record)):
        if record != view.volumes().get(record.id):
            yield PutVolume(record=record)
    elif record.id in view.volumes():
        yield Delete(kind=Kind.VOLUME, id=record.id)


def has_open_loss(view: View, record: VolumeRecord) -> bool:
    """Return whether a slot that used the volume has lost its home, and nobody has accepted that."""
    losses = filter(None, map(view.losses().get, record.homes))
    return any(not loss.is_accepted for loss in losses)


def find_current_node(view: View, record: VolumeRecord) -> Node | None:
    """Return the node with the current copy, unless it was removed or the copy is marked as old."""
    node = view.node(record.node_id)
    return None if node is None or record.name in node.old_copies else node


def list_rivals(view: View, record: VolumeRecord) -> list[Node]:
    """Return the nodes with a rival copy that is not marked as old, the latest generation last."""
    rivals = sorted(
        (copy for copy in record.copies if copy.is_rival), key=lambda copy: copy.generation
    )
    nodes = filter(None, (view.node(copy.node_id) for copy in rivals))
    return [node for node in nodes if record.name not in node.old_copies]


def find_record_on(view: View, name: str, node_id: str) -> VolumeRecord | None:
    """Return the record to which the node's volume of this name belongs."""
    records = [record for record in view.volumes_named(name) if node_id in record.node_ids]
    # Prefer a record whose current copy is on the node.
    return max(records, key=lambda record: record.node_id == node_id, default=None)


@Memo
def list_kept_mounts(spec: ServiceSpec) -> tuple[KeptMount, ...]:
    """Return the spec's writable mounts of named volumes on the engine's own disk.

    The volume that holds the uploaded versions of a project's folder is left out, because
    `swarmd up` and the backups can bring its content back.
    """
    mounts = []
    for mount in list_data_mounts(spec):
        options = mount.volume_options or VolumeOptions()
        source = mount.source
        driver = options.driver_config
        is_plain = driver is None or (driver.name in ("", "local") and not driver.options)
        is_lasting = source and ".Task.ID" not in source and ".Task.Name" not in source
        if mount.type == "volume" and is_plain and is_lasting and not is_store(source):
            stack = spec.labels.get(NAMESPACE_LABEL, "")
            is_declared = options.labels.get(NAMESPACE_LABEL) == stack
            mounts.append(KeptMount(source, stack if is_declared else ""))
    return tuple(mounts)


def list_written_sources(spec: ServiceSpec) -> list[str]:
    """Return the local volumes and the directories that the spec writes to, with their templates."""
    container = spec.task_template.container_spec
    mounts = container.mounts if container else ()
    local = (volume for volume in volumes(msgspec.to_builtins(spec)) if volume.is_local)
    paths = (mount.source for mount in mounts if mount.type == "bind" and not mount.read_only)
    return [
        *(volume.name for volume in local if volume.keeps_data),
        *(path for path in paths if not path.endswith(".sock")),
    ]


def list_kept_names(view: View, spec: ServiceSpec, slot: int, node: Node | None) -> dict[str, str]:
    """Map the name of each kept volume of a slot on that node to the stack that declares it.

    The volumes that an image declares are kept only for the first replica, because Compose also
    discards them for the other replicas.
    """
    service = view.service_named(spec.name)
    service_id = service.id if service else ServiceID("")
    names = {
        expand_source(mount.source, spec, service_id, slot, node or _NO_HOME): mount.stack
        for mount in list_kept_mounts(spec)
        if slot == 1 or not mount.source.endswith(REPLICA_SUFFIX)
    }
    return {name: stack for name, stack in names.items() if VOLUME_NAME.fullmatch(name)}


def with_labels(spec: ServiceSpec, labels: Mapping[str, str]) -> ServiceSpec:
    """Return a task's spec with `labels`, the current labels of its service.

    A change of a service's labels replaces no task, so a task's own spec may have outdated labels.
    """
    return spec if spec.labels == labels else replace(spec, labels=labels)


def is_remote(view: View, name: str, node: Node | None) -> bool:
    """Whether the volume has a driver or options on this node or, without one, on any."""
    nodes = {other.id for other in view.nodes_marked(with_remote_volume(name))}
    records = view.volumes_named(name)
    # A node before 0.7 tells only by its stamps.
    nodes.update(record.node_id for record in records if record.condition is Condition.UNCHECKED)
    return node.id in nodes if node else bool(nodes)


def make_home_label(spec: ServiceSpec, slot: int) -> str:
    """Return the home label of a slot of a sticky spec."""
    return home_label(*home_slot(spec.labels, spec.name, slot))


def list_own_volumes(
    view: View, spec: ServiceSpec, slot: int, home: Node | None
) -> list[KeptVolume]:
    """Return the kept volumes that the spec mounts in this slot, with their records."""
    label = make_home_label(spec, slot)
    # In a Compose project or a protected stack, a name means the same volume for all services.  So
    # when they get a shared home, its slot may take a record that one of them still uses.
    has_one_copy = is_compose(spec) or PROTECTED in spec.labels
    is_shared = has_one_copy and bool(spec.labels.get(SHARED_HOME))
    return [
        KeptVolume(name, stack, _find_record(view, name, stack, label, home, is_shared=is_shared))
        for name, stack in list_kept_names(view, spec, slot, home).items()
    ]


def list_home_volumes(
    view: View, spec: ServiceSpec, slot: int, home: Node | None
) -> list[KeptVolume]:
    """Return the kept volumes of all services that share the slot's home, with their records."""
    _, number = home_slot(spec.labels, spec.name, slot)
    by_name = {
        volume.name: volume
        for member in list_home_members(view, spec)
        for volume in list_own_volumes(view, member, number, home)
    }
    return list(by_name.values())


def list_slot_records(view: View, label: str, node: Node) -> list[VolumeRecord]:
    """Return the volume records of the slot with this home label, if `node` were its home."""
    if slot := find_sticky_slot(view, label):
        return [volume.record for volume in list_home_volumes(view, *slot, node) if volume.record]
    return view.volumes_of_home(label)


def _find_record(
    view: View, name: str, stack: str, label: str, home: Node | None, *, is_shared: bool
) -> VolumeRecord | None:
    """Find the record of the slot's volume `name`.

    The first choice is a record that names the slot's home label.  The second is a record with a
    copy on the slot's home.  The last is a record that another service of the same stack has used in
    a slot of the same number, as before a rename, provided that there is exactly one.
    """
    records = view.volumes_named(name)
    if own_record := next((record for record in records if label in record.homes), None):
        return own_record
    if home and (record_at_home := find_record_on(view, name, home.id)):
        return record_at_home
    slot_number = label.rpartition(".")[2]
    candidates = []
    for record in records:
        if not stack or record.stack != stack or record.condition is Condition.UNCHECKED:
            continue
        had_same_slot = any(
            former_label.endswith(f".{slot_number}") for former_label in record.homes
        )
        if had_same_slot and (is_shared or not _is_in_use(view, record)):
            candidates.append(record)
    return candidates[0] if len(candidates) == 1 else None


def _is_in_use(view: View, record: VolumeRecord) -> bool:
    """Return whether one of the record's slots still exists, and mounts the volume."""
    node = view.node(record.node_id)
    for label in record.homes:
        if spec_and_slot := find_sticky_slot(view, label):
            spec, slot = spec_and_slot
            members = list_home_members(view, spec)
            if any(record.name in list_kept_names(view, member, slot, node) for member in members):
                return True
    return False


def find_sticky_slot(view: View, label: str) -> tuple[ServiceSpec, int] | None:
    """Return the spec and number of the slot that has this home label, if its service exists."""
    service = view.service_named(home_service(label))
    number = label.rpartition(".")[2]
    if service is None or not (number.isdecimal() and len(number) < 10):
        return None
    spec = view.bound_spec(service)
    slot = int(number)
    return (spec, slot) if is_sticky(spec.labels) and make_home_label(spec, slot) == label else None
