"""Tells where the data of a sticky slot is, from the records and what the nodes have reported.  Pure.

`locate_data` is the answer for a slot: the leader's pass acts on it, and the scheduler, operations and
`status` explain it.  `whereabouts` is its part that needs no spec, and so outlasts the service.

A host's memory of its homes can hold a slot back and point to a node, but there the stamp admits a task
or not.  It decides alone only on an older node, and for a slot without a kept volume, such as one with a
bound folder.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from swarmd.model.features import LOSSES_LEVEL
from swarmd.model.ids import NO_NODE
from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import home_label, home_service, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.coverage import list_data_mounts
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.storage.writers import is_system_path
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.homes import claims, find_binding, find_report, homes_of, list_former_homes
from swarmd.store.marks import former_home_labels, former_home_mark, with_old_copy
from swarmd.store.old_copies import find_marked_copies, list_home_members, list_old_volumes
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

    #: several only if the operator added one
    homes: list[Node]
    #: those of them whose stamp says so, or that remember losing the slot
    outdated: list[Node]
    #: another node that has a rival copy, or remembers getting the slot no earlier than the homes did
    claimant: Node | None

    @property
    def is_in_doubt(self) -> bool:
        """Whether a node contradicts the records."""
        return bool(self.outdated or self.claimant)

    @property
    def heir(self) -> Node | None:
        """The claimant, if every home agrees that it lost the slot; a claim alone moves nothing."""
        return self.claimant if self.homes == self.outdated else None


class Contest(Whereabouts):
    """A slot of which several nodes have rival copies.  Each may have writes that the others lack."""

    __slots__ = ()

    @property
    def heir(self) -> None:
        """No node inherits the slot: a person has to choose a copy."""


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
    #: the homes on which a task may start.  Of several, those with current copies, if one is ready
    eligible: list[Node]
    #: the homes that have some of its volumes only as old copies, each with their names
    old_at_home: Sequence[tuple[Node, list[str]]]
    #: of all volumes that share its home: those whose current copy is on another node, by name
    elsewhere: Mapping[str, Node] = {}
    #: the rest of the volumes that share its home, if some are elsewhere
    rest: Sequence[KeptVolume] = ()
    #: the node to which it `FOLLOWS`
    target: Node | None = None


def locate_data(view: View, spec: ServiceSpec, slot: int) -> DataLocation:
    """Where the data is that a task of this sticky spec needs in this slot.

    A slot finds a record by its home, by a copy at its home, or as one that its stack has left.  So a
    renamed service follows only the volumes that its stack declares.
    """
    label = make_home_label(spec, slot)
    nodes = whereabouts(view, label)
    home = next(iter(nodes.homes), None)
    own = list_own_volumes(view, spec, slot, home)
    unusable = _list_unusable(view, own, label, nodes.homes)
    eligible = _list_eligible(view, label, nodes.homes)
    old = [
        (node, names) for node in nodes.homes if (names := list_old_volumes(view, spec, slot, node))
    ]
    in_place = DataLocation(Verdict.IN_PLACE, nodes, own, unusable, eligible, old)
    if len(nodes.homes) > 1 or (home is None and nodes.claimant):
        return in_place._replace(verdict=Verdict.UNDECIDED)
    lacks_own = bool(_list_elsewhere(view, own, label, home))
    if home and own and not lacks_own:
        return in_place
    volumes = list_home_volumes(view, spec, slot, home)
    elsewhere = _list_elsewhere(view, volumes, label, home)
    rest = [volume for volume in volumes if volume.name not in elsewhere]
    if elsewhere and (target := _find_target(view, spec, slot, home)):
        return in_place._replace(
            verdict=Verdict.FOLLOWS, elsewhere=elsewhere, rest=rest, target=target
        )
    # At a home, a service waits only for its own volumes.  A new home has to suit all that share it.
    is_scattered = lacks_own if home else bool(elsewhere)
    if is_scattered:
        return in_place._replace(verdict=Verdict.SCATTERED, elsewhere=elsewhere, rest=rest)
    return in_place


def find_awaited_volume(view: View, service: Service, slot: int) -> VolumeRecord | None:
    """A volume that is gone or unusable, and about which a person must decide before the slot runs."""
    spec = view.scaled_spec(service)
    if service.is_stopped or slot > spec.replicas or not is_sticky(spec.labels):
        return None
    return next(iter(locate_data(view, spec, slot).unusable), None)


def _list_eligible(view: View, label: str, homes: list[Node]) -> list[Node]:
    if len(homes) <= 1:
        return homes
    current_ids = {record.node_id for record in view.volumes_of_home(label)}
    current = [node for node in homes if node.id in current_ids]
    return current if any(node.is_ready for node in current) else homes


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
    volumes = list_home_volumes(view, spec, slot, home)
    label = make_home_label(spec, slot)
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


# ---- a slot's homes, and the nodes that contradict them


def whereabouts(view: View, label: str) -> Whereabouts:
    """Return the recorded and the claimed locations of the slot with this `home_label`."""
    return _add_stamps(view, label, _recall(view, label))


def _recall(view: View, label: str) -> Whereabouts:
    """The homes, and what the hosts' memory says against them."""
    loss = view.losses().get(label)
    # A home that is gone still overrules the claims from before its time.
    since = loss.bound_at if loss else 0
    homes = []
    outdated = []
    claimants: list[tuple[Timestamp, Node]] = []
    for node in view.nodes_marked(label):
        report = find_report(node, label)
        if label in node.homes:
            homes.append(node)
            if report and not report.is_home:
                outdated.append(node)
            latest = report if report and report.is_home else find_binding(node, label)
            since = max(since, latest.at)
        elif report and report.is_home:
            claimants.append((report.at, node))
    # A host that joined again twice has two records with the same claim.
    claimed_at, claimant = max(
        claimants,
        key=lambda claim: (claim[0], claim[1].meta.created_at, claim[1].id),
        default=(0, None),
    )
    return Whereabouts(homes, outdated, claimant if claimed_at >= since else None)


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
    if len(claimants) > 1:
        return Contest(location.homes, [], claimants[-1])
    replaced = {record.node_id for record in records if record.condition is Condition.REPLACED}
    outdated = [node for node in location.homes if node in location.outdated or node.id in replaced]
    return Whereabouts(location.homes, outdated, claimants[0] if claimants else location.claimant)


# ---- a slot has lost its home


def is_lost(view: View, slot: tuple[str, int]) -> bool:
    """Whether the slot's home is down or gone, and its host has not joined again."""
    label = home_label(*slot)
    location = whereabouts(view, label)
    is_down = all(node.status.state is NodeState.DOWN for node in location.homes)
    return is_down and not location.claimant and bool(location.homes or label in view.losses())


def was_last_home(view: View, node: Node, label: str) -> bool:
    """Whether the node was the most recent home of a slot that it no longer has."""
    location = whereabouts(view, label)
    if location.homes or location.claimant:
        return node is location.claimant
    if loss := view.losses().get(label):
        return node.id == loss.node_id
    if level_of(view.cluster) < LOSSES_LEVEL:
        return False  # a later home may have been removed without a trace
    former_homes = list_former_homes(view, label)
    times = {n.id: n.home_changes[label].at for n in former_homes if label in n.home_changes}
    return times.get(node.id, 0) == max(times.values(), default=0)


def find_returned_host(view: View, loss: Loss) -> Node | None:
    """The host with the lost data, if it is back after the slot has got another home.

    It has a new id if it joined again.  A host that was installed anew does not remember the slot.
    """
    slot = find_sticky_slot(view, loss.id)
    if slot is None or not (loss.is_first and homes_of(view, loss.id)):
        return None
    for node in _list_ready_former_homes(view, loss.id):
        is_same_host = node.id == loss.node_id or node.hostname == loss.hostname
        if is_same_host and not list_old_volumes(view, *slot, node):
            return node
    return None


def find_left_copies(view: View, slot: tuple[str, int]) -> list[Node]:
    """The ready nodes on which a move or restore has left a copy of the slot's data."""
    label = home_label(*slot)
    if (found := find_sticky_slot(view, label)) is None:
        return []
    nodes = _list_ready_former_homes(view, label)
    return [
        node
        for node in nodes
        if not all(_is_removed(view, node, name) for name in list_old_volumes(view, *found, node))
    ]


def _is_removed(view: View, node: Node, name: str) -> bool:
    """Whether the node has reported that its copy is gone.  A prune leaves the copy's mark."""
    is_watched = can_stamp(view, node) and bool(view.volumes_named(name))
    return is_watched and find_record_on(view, name, node.id) is None


def _list_ready_former_homes(view: View, label: str) -> list[Node]:
    return [node for node in list_former_homes(view, label) if node.status.state is NodeState.READY]


# ---- copies that are not the current one


def is_old_copy(view: View, node: Node, name: str) -> bool:
    """Whether another copy has replaced the node's volume of this name, and nobody has asked for it.

    A mark in `Node.old_copies` changes no volume's record, but overrules it: a marked copy counts
    neither as current nor as a rival.
    """
    if name in node.old_copies:
        return True
    record = find_record_on(view, name, node.id)
    if record is None or record.requested_node == node.id:
        return False
    copy = record.find_copy(node.id)
    return copy is not None and not copy.is_rival


def may_be_newest(view: View, node: Node, name: str, is_user: Callable[[str], bool]) -> bool:
    """Whether the node's volume may be the newest copy, judged by the homes of the slots that use it.

    The node is such a home, claims one or had it last; or a home has only an old copy.  `is_user`
    tells those slots by their `home_label`.
    """
    lost = (loss.id for loss in view.losses().values() if loss.node_id == node.id)
    marked = view.nodes_marked(with_old_copy(name))
    with_old_copies = (label for other in marked for label in other.homes)
    return any(map(is_user, (*node.homes, *claims(node), *lost, *with_old_copies)))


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
    # The marks of a shared home's copies are exact: `down --volumes` removes them with the data.
    loss = view.losses().get(label)
    if sources and (loss or not is_shared):
        has_common_source = any(".Task.Slot" not in source for source in sources)
        left = _list_left_homes(view, label, of_any_slot=has_common_source)
        former = (node for node, key in left if not was_last_home(view, node, key))
        kept = {mount.source for member in members for mount in list_kept_mounts(member)}
        is_settled = is_shared and loss and loss.is_accepted and kept.issuperset(sources)
        copies += (node for node in former if not (is_settled and can_stamp(view, node)))
    return list({node.id: node for node in copies}.values())


def _list_left_homes(view: View, label: str, *, of_any_slot: bool) -> Iterator[tuple[Node, str]]:
    """Yield each node that was a home of the slot, with the label that it had.

    With `of_any_slot`, the service's other slots count too, on nodes that are now home to none.
    """
    service = home_service(label)
    for node in view.nodes_marked(former_home_mark(service)):
        labels = {key for key in former_home_labels(node) if home_service(key) == service}
        if not of_any_slot or service in map(home_service, node.homes):
            labels &= {label}
        yield from ((node, key) for key in labels)


def _find_recorded_old_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """The nodes that have an old copy of one of the slot's volumes, by the records."""
    records = (volume.record for volume in list_home_volumes(view, spec, slot, None))
    copies = (copy for record in records if record for copy in record.copies if not copy.is_rival)
    return [node for copy in copies if (node := view.node(copy.node_id))]
