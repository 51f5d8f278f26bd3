"""Tells where the data of a sticky slot is, from the records and what the nodes have reported.  Pure.

`locate_data` is the answer for a slot: the leader's pass acts on it, and the scheduler, operations and
`status` explain it.  `whereabouts` is its part that needs no spec, and so outlasts the service.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from swarmd.model.ids import NO_NODE
from swarmd.model.node import Node
from swarmd.model.settings import is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.storage.writers import is_system_path
from swarmd.store import old_rules
from swarmd.store.homes import homes_of
from swarmd.store.old_copies import find_marked_copies, list_home_members
from swarmd.store.view import View
from swarmd.store.volume_records import (
    KeptVolume,
    can_stamp,
    find_current_node,
    find_record_on,
    find_sticky_slot,
    list_home_volumes,
    list_kept_mounts,
    list_own_volumes,
    list_rivals,
    list_written_sources,
    make_home_label,
)


class Whereabouts(NamedTuple):
    """The homes of one slot, and the nodes that contradict them."""

    #: the nodes that have the slot's label; several only if the operator added one
    homes: list[Node]
    #: those of them whose stamp says so, or that remember losing the label
    outdated: list[Node]
    #: a node without the label that has a rival copy, or remembers getting it, and no earlier than the homes did
    claimant: Node | None

    @property
    def is_in_doubt(self) -> bool:
        """Whether a node contradicts the records."""
        return bool(self.outdated or self.claimant)

    @property
    def heir(self) -> Node | None:
        """The claimant, if every home agrees that it lost the slot; a claim alone moves nothing."""
        return self.claimant if self.homes == self.outdated else None


class Verdict(Enum):
    """Whether a slot is where its data is."""

    #: no current copy is on another node than its home; a slot without a home has none anywhere
    IN_PLACE = auto()
    #: it has several homes, or has none and a node claims it: that is settled first
    UNDECIDED = auto()
    #: all its data is on one other node, which is to become its home
    FOLLOWS = auto()
    #: some of its data is on another node, and it cannot go there: a person has to decide
    SCATTERED = auto()


class DataLocation(NamedTuple):
    """Where the data of one slot is."""

    verdict: Verdict
    nodes: Whereabouts
    #: the kept volumes that its own spec mounts
    own: Sequence[KeptVolume]
    #: the records of those whose current copy is gone, cannot be told, or was never seen
    unusable: Sequence[VolumeRecord]
    #: of all volumes that share its home: those whose current copy is on another node, by name
    elsewhere: Mapping[str, Node] = {}
    #: the rest of the volumes that share its home, if some are elsewhere
    rest: Sequence[KeptVolume] = ()
    #: the node to which it `FOLLOWS`
    target: Node | None = None


def locate_data(view: View, spec: ServiceSpec, slot: int) -> DataLocation:
    """Where the data is that a task of this sticky spec needs in this slot."""
    label = make_home_label(spec, slot)
    nodes = whereabouts(view, label)
    home = next(iter(nodes.homes), None)
    own = list_own_volumes(view, spec, slot, home)
    unusable = _list_unusable(view, own, label, nodes.homes)
    if len(nodes.homes) > 1 or (home is None and nodes.claimant):
        return DataLocation(Verdict.UNDECIDED, nodes, own, unusable)
    lacks_own = bool(_list_elsewhere(view, own, label, home))
    if home and own and not lacks_own:
        return DataLocation(Verdict.IN_PLACE, nodes, own, unusable)
    volumes = list_home_volumes(view, spec, slot, home)
    elsewhere = _list_elsewhere(view, volumes, label, home)
    rest = [volume for volume in volumes if volume.name not in elsewhere]
    if elsewhere and (target := _find_target(view, spec, slot, home)):
        return DataLocation(Verdict.FOLLOWS, nodes, own, unusable, elsewhere, rest, target)
    # At a home, a service waits only for its own volumes.  A new home has to suit all that share it.
    is_scattered = lacks_own if home else bool(elsewhere)
    if is_scattered:
        return DataLocation(Verdict.SCATTERED, nodes, own, unusable, elsewhere, rest)
    return DataLocation(Verdict.IN_PLACE, nodes, own, unusable)


def _list_unusable(
    view: View, volumes: Sequence[KeptVolume], label: str, homes: Sequence[Node]
) -> list[VolumeRecord]:
    """A slot that has lost its home waits for that loss instead, and a request for the home decides."""
    if not homes and label in view.losses():
        return []
    home_ids = {node.id for node in homes}
    return [
        record
        for record in (volume.record for volume in volumes)
        if record and record.condition.blocks_starts
        if not record.node_id or record.node_id in home_ids
        if home_ids != {record.requested_node}
    ]


def _list_elsewhere(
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


def _find_target(view: View, spec: ServiceSpec, slot: int, home: Node | None) -> Node | None:
    """The node that should be the slot's home in place of `home`, because all its data is there.

    A home stays if it may have data without a record, such as a bound folder.
    """
    volumes, label = list_home_volumes(view, spec, slot, home), make_home_label(spec, slot)
    elsewhere = _list_elsewhere(view, volumes, label, home)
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


def whereabouts(view: View, label: str) -> Whereabouts:
    """Return the recorded and the claimed locations of the slot with this `home_label`."""
    outdated, claimant = old_rules.recall(view, label)
    return _add_stamps(view, label, Whereabouts(homes_of(view, label), outdated, claimant))


def _add_stamps(view: View, label: str, location: Whereabouts) -> Whereabouts:
    """Add what the stamps say of the volumes at the slot's homes, or at the one that it has lost."""
    records = [
        record
        for record in view.volumes_of_home(label)
        if record.condition is Condition.REPLACED or any(copy.is_rival for copy in record.copies)
    ]
    if not records:
        return location
    home_ids = {node.id for node in location.homes}
    if slot := find_sticky_slot(view, label):
        home = next(iter(location.homes), None)
        mounted = {volume.name for volume in list_home_volumes(view, *slot, home)}
        records = [record for record in records if record.name in mounted]
    if home_ids:
        records = [record for record in records if record.node_id in home_ids]
    elif label not in view.losses():
        # The slot goes to the current copy first, and is in doubt there.
        records = [record for record in records if view.node(record.node_id) is None]
    rivals = {node.id: node for record in records for node in list_rivals(view, record)}
    claimants = [node for node in rivals.values() if node.id not in home_ids]
    if claimants[1:]:  # each may have writes that the other lacks
        return Whereabouts(location.homes, [], claimants[-1])
    replaced = {record.node_id for record in records if record.condition is Condition.REPLACED}
    outdated = [node for node in location.homes if node in location.outdated or node.id in replaced]
    return Whereabouts(location.homes, outdated, claimants[0] if claimants else location.claimant)


# ---- copies that are not the current one


def is_old_copy(view: View, node: Node, name: str) -> bool:
    """Whether another copy has replaced the node's volume of this name, and nobody has asked for it."""
    if name in node.old_copies:
        return True
    record = find_record_on(view, name, node.id)
    if record is None or record.requested_node == node.id:
        return False
    copy = record.find_copy(node.id)
    return copy is not None and not copy.is_rival


def list_claimed_homes(view: View, node: Node) -> set[str]:
    """The node's labels, and the homes that it claims or had last: its copy may be the newest."""
    losses = (loss for loss in view.losses().values() if loss.node_id == node.id)
    return {*node.homes, *old_rules.claims(node), *(loss.id for loss in losses)}


def find_old_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """The nodes on which a sticky slot without a home could find old data.

    This follows from the records: nobody has looked whether the volumes are still there.
    """
    label = make_home_label(spec, slot)
    is_shared = bool(spec.labels.get(SHARED_HOME))
    if not is_sticky(spec.labels) or homes_of(view, label):
        return []
    members = list_home_members(view, spec)
    sources = [source for member in members for source in list_written_sources(member)]
    copies = [*find_marked_copies(view, spec, slot), *_find_recorded_old_copies(view, spec, slot)]
    # The labels of a shared home's copies are exact: `down --volumes` removes them with the data.
    loss = view.losses().get(label)
    if sources and (loss or not is_shared):
        has_common_source = any(".Task.Slot" not in source for source in sources)
        left = old_rules.list_left_homes(view, label, of_any_slot=has_common_source)
        former = (node for node, key in left if not was_last_home(view, node, key))
        kept = {mount.source for member in members for mount in list_kept_mounts(member)}
        is_settled = is_shared and loss and loss.is_accepted and kept.issuperset(sources)
        copies += (node for node in former if not (is_settled and can_stamp(view, node)))
    return list({node.id: node for node in copies}.values())


def _find_recorded_old_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """The nodes that have an old copy of one of the slot's volumes, by the records."""
    records = (volume.record for volume in list_home_volumes(view, spec, slot, None))
    copies = (copy for record in records if record for copy in record.copies if not copy.is_rival)
    return [node for copy in copies if (node := view.node(copy.node_id))]


def was_last_home(view: View, node: Node, label: str) -> bool:
    """Whether the node was the most recent home of a slot that it no longer has."""
    location = whereabouts(view, label)
    if location.homes or location.claimant:
        return node is location.claimant
    return old_rules.has_left_last(view, node, label)
