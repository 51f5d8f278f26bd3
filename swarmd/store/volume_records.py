"""Finds the records of a slot's kept volumes, and tells where they say that its data is.  Pure.

A home label only points to a node.  The records know whether that node still has the current copy.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.lib.memo import Memo
from swarmd.model.cluster import to_logical_time
from swarmd.model.deployment.project import is_compose
from swarmd.model.features import STAMPS_LEVEL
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
    old_copy_label,
)
from swarmd.model.storage.writers import is_system_path
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutVolume, level_of
from swarmd.store.old_copies import expand_source, list_home_members
from swarmd.store.view import View

#: Stands in for the home of a slot that has none.  No record has a name that is made with it.
_NO_HOME = Node(
    id=NO_NODE, spec=NodeSpec(labels={}, role=Role.WORKER, availability=Availability.ACTIVE)
)


class KeptVolume(NamedTuple):
    """A volume that a slot writes to."""

    name: str
    #: see `KeptMount`
    stack: str
    record: VolumeRecord | None


def keeps_records(view: View) -> bool:
    """Whether all managers know the records of volumes."""
    return level_of(view.cluster) >= STAMPS_LEVEL


def can_stamp(view: View, node: Node) -> bool:
    """Whether the node's volumes get stamps."""
    return keeps_records(view) and node.feature_level >= STAMPS_LEVEL


def next_generation(view: View, record: VolumeRecord | None, now: Timestamp) -> int:
    """A number for the volume's next generation."""
    known = (record.generation, *(copy.generation for copy in record.copies)) if record else (0,)
    return max(to_logical_time(view.cluster, now), max(known) + 1)


def store_record(view: View, record: VolumeRecord) -> Iterator[Change]:
    """Yield the change that writes a record, or deletes it if it no longer tells anything."""
    is_given_up = not record.homes and (
        record.condition is Condition.MISSING or record.condition.awaits_stamp
    )
    has_current = view.node(record.node_id) is not None and not is_given_up
    has_copies = any(view.node(copy.node_id) for copy in record.copies)
    if has_current or has_copies or (record.node_id and has_open_loss(view, record)):
        if record != view.volumes().get(record.id):
            yield PutVolume(record=record)
    elif record.id in view.volumes():
        yield Delete(kind=Kind.VOLUME, id=record.id)


def has_open_loss(view: View, record: VolumeRecord) -> bool:
    """Whether a slot that used the volume has lost its home, and nobody has accepted that."""
    losses = filter(None, map(view.losses().get, record.homes))
    return any(not loss.is_accepted for loss in losses)


def find_current_node(view: View, record: VolumeRecord) -> Node | None:
    """The node with the current copy, unless it was removed or a user has labelled that as old."""
    node = view.node(record.node_id)
    return None if node is None or old_copy_label(record.name) in node.spec.labels else node


def list_rivals(view: View, record: VolumeRecord) -> list[Node]:
    """The nodes with a rival copy that no user has labelled as old, the latest generation last."""
    rivals = sorted((c for c in record.copies if c.is_rival), key=lambda copy: copy.generation)
    nodes = filter(None, (view.node(copy.node_id) for copy in rivals))
    return [node for node in nodes if old_copy_label(record.name) not in node.spec.labels]


def find_record_on(view: View, name: str, node_id: str) -> VolumeRecord | None:
    """The record to which the node's volume of this name belongs."""
    records = [record for record in view.volumes_named(name) if node_id in record.node_ids]
    return max(records, key=lambda record: record.node_id == node_id, default=None)


@Memo
def list_kept_mounts(spec: ServiceSpec) -> tuple[KeptMount, ...]:
    """The spec's writable mounts of named volumes on the engine's own disk.

    A folder's store is left out, because `up` and the backups can bring its content back.
    """
    mounts = []
    for mount in list_data_mounts(spec):
        options, source = mount.volume_options or VolumeOptions(), mount.source
        driver = options.driver_config
        is_plain = driver is None or (driver.name in ("", "local") and not driver.options)
        is_lasting = source and ".Task.ID" not in source and ".Task.Name" not in source
        if mount.type == "volume" and is_plain and is_lasting and not is_store(source):
            stack = spec.labels.get(NAMESPACE_LABEL, "")
            is_declared = options.labels.get(NAMESPACE_LABEL) == stack
            mounts.append(KeptMount(source, stack if is_declared else ""))
    return tuple(mounts)


def list_kept_names(view: View, spec: ServiceSpec, slot: int, node: Node | None) -> dict[str, str]:
    """The kept volumes of a slot on that node, each with the stack that declares it.

    The volumes of an image are kept only for the first replica: Compose discards the others' too.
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
    """A task's spec with its service's current labels, whose change replaces no task."""
    return spec if spec.labels == labels else replace(spec, labels=labels)


def make_home_label(spec: ServiceSpec, slot: int) -> str:
    """The home label of a slot of a sticky spec."""
    return home_label(*home_slot(spec.labels, spec.name, slot))


def list_own_volumes(
    view: View, spec: ServiceSpec, slot: int, home: Node | None
) -> list[KeptVolume]:
    """The kept volumes that the spec mounts in this slot, with their records."""
    label = make_home_label(spec, slot)
    # A project or a protected stack has each volume once, also while its services get one home.
    has_one_copy = is_compose(spec) or PROTECTED in spec.labels
    is_shared = has_one_copy and bool(spec.labels.get(SHARED_HOME))
    return [
        KeptVolume(name, stack, _find_record(view, name, stack, label, home, is_shared=is_shared))
        for name, stack in list_kept_names(view, spec, slot, home).items()
    ]


def list_home_volumes(
    view: View, spec: ServiceSpec, slot: int, home: Node | None
) -> list[KeptVolume]:
    """`list_own_volumes` of all services that share the slot's home."""
    number = home_slot(spec.labels, spec.name, slot)[1]
    volumes = {
        volume.name: volume
        for member in list_home_members(view, spec)
        for volume in list_own_volumes(view, member, number, home)
    }
    return list(volumes.values())


def _find_record(
    view: View, name: str, stack: str, label: str, home: Node | None, *, is_shared: bool
) -> VolumeRecord | None:
    """The slot's own record, or that of the copy at its home, or one that its stack has left."""
    records = view.volumes_named(name)
    if own := next((record for record in records if label in record.homes), None):
        return own
    if home and (at_home := find_record_on(view, name, home.id)):
        return at_home
    number = label.rpartition(".")[2]
    free = [
        record
        for record in records
        if stack and record.stack == stack and record.condition is not Condition.UNCHECKED
        if any(former.endswith(f".{number}") for former in record.homes)
        if is_shared or not _is_in_use(view, record)
    ]
    return free[0] if len(free) == 1 else None


def _is_in_use(view: View, record: VolumeRecord) -> bool:
    """Whether one of the record's slots still exists, and mounts the volume."""
    node = view.node(record.node_id)
    for label in record.homes:
        if found := find_sticky_slot(view, label):
            spec, slot = found
            members = list_home_members(view, spec)
            if any(record.name in list_kept_names(view, m, slot, node) for m in members):
                return True
    return False


def find_sticky_slot(view: View, label: str) -> tuple[ServiceSpec, int] | None:
    """The spec and number of the slot that has this home label, if its service exists."""
    service, number = view.service_named(home_service(label)), label.rpartition(".")[2]
    if service is None or not (number.isdecimal() and len(number) < 10):
        return None
    spec, slot = view.spec(service), int(number)
    return (spec, slot) if is_sticky(spec.labels) and make_home_label(spec, slot) == label else None


def list_elsewhere(
    view: View, volumes: Sequence[KeptVolume], label: str, home: Node | None
) -> dict[str, Node]:
    """The volumes whose current copy is not at home, each with its node.  A request overrules that.

    A slot that has lost its home does not look for what it left there.
    """
    loss = view.losses().get(label)
    home_id = home.id if home else loss.node_id if loss else NO_NODE
    return {
        record.name: node
        for record in (volume.record for volume in volumes if volume.record)
        if record.condition is not Condition.UNCHECKED
        if (node := find_current_node(view, record)) and node.id != home_id
        if home is None or record.requested_node != home_id
    }


def find_recorded_old_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """The nodes that have an old copy of one of the slot's volumes, by the records."""
    records = (volume.record for volume in list_home_volumes(view, spec, slot, None))
    copies = (copy for record in records if record for copy in record.copies if not copy.is_rival)
    return [node for copy in copies if (node := view.node(copy.node_id))]


def find_data_node(view: View, spec: ServiceSpec, slot: int, home: Node | None) -> Node | None:
    """The node that should be the slot's home in place of `home`, because all its data is there.

    A home stays if it may have data without a record, such as a bound folder.
    """
    volumes, label = list_home_volumes(view, spec, slot, home), make_home_label(spec, slot)
    elsewhere = list_elsewhere(view, volumes, label, home)
    nodes = {node.id: node for node in elsewhere.values()}
    if len(nodes) != 1:
        return None
    has_left_home = home is None or all(
        record and name in elsewhere and _has_left(record, label, home)
        for name, _, record in volumes
    )
    has_folders = home is not None and any(
        mount.type == "bind" and not is_system_path(mount.source)
        for member in list_home_members(view, spec)
        for mount in list_data_mounts(member)
    )
    return nodes.popitem()[1] if has_left_home and not has_folders else None


def _has_left(record: VolumeRecord, label: str, home: Node) -> bool:
    copy = record.find_copy(home.id)
    return not copy.is_rival if copy else label in record.homes
