"""Tells where the data of a sticky slot is, from the records and what the nodes have reported.  Pure.

A *slot* is one replica of a service, and a *sticky* slot stays on the node with its data.
`locate_data` gives the full answer for a slot.  The leader acts on that answer, and the scheduler,
the operations and `swarmd status` explain it to users.  `whereabouts` gives the part of the answer
that needs no spec, so it also works after the service was removed.

There are three sources, which may disagree, for example after the managers were restored:

- The managers' records name each slot's *home*, the node that has its data.
- Each host remembers when it got or lost a home.  A node *claims* a slot if it remembers getting it,
  but the records do not name it as the home.
- A *kept volume* is a named local volume that a sticky slot writes to.  It has a *stamp*, a file
  that tells which copy of the volume it is.  A copy is the *current* one, an *old* one that was
  replaced, or a *rival* that may have writes which the current one lacks (see
  `model.storage.volume_record`).

A host's memory can keep a slot from starting, and can point to another node.  But whether a task may
start there is decided by the stamps.  The memory decides alone only where there are no stamps: for
a slot without a kept volume, such as one with a bind mount.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from swarmd.migrations.moved_volumes import has_reported_copies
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
from swarmd.store.homes import claims, find_binding, find_report, homes_of, list_former_homes
from swarmd.store.marks import former_home_labels, former_home_mark, with_old_copy
from swarmd.store.old_copies import find_marked_copies, list_home_members, list_old_volumes
from swarmd.store.view import View
from swarmd.store.volume_records import (
    KeptVolume,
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

    #: the slot's homes by the records; there are several only if the operator added one
    homes: list[Node]
    #: the homes whose stamp says that their copy was replaced, or that remember losing the slot
    outdated: list[Node]
    #: a node that is no home, but has a rival copy, or remembers getting the slot no earlier than
    #: the homes did
    claimant: Node | None

    @property
    def is_in_doubt(self) -> bool:
        """Whether a node contradicts the records."""
        return bool(self.outdated or self.claimant)

    @property
    def heir(self) -> Node | None:
        """The node that should become the slot's home, or None.

        That is the claimant, but only if every home is outdated.  A claim alone moves no slot.
        """
        return self.claimant if self.homes == self.outdated else None


class Contest(Whereabouts):
    """A slot of which several nodes have rival copies.  Each may have writes that the others lack."""

    __slots__ = ()

    @property
    def heir(self) -> None:
        """No node inherits the slot: a person has to choose a copy."""


class Verdict(Enum):
    """Whether a slot is where its data is."""

    #: No node other than the slot's home has a current copy.  If the slot has no home, no node has.
    IN_PLACE = auto()
    #: The slot has several homes, or has none and a node claims it.  That must be settled first.
    UNDECIDED = auto()
    #: All the slot's data is on one other node, which is to become its home.
    FOLLOWS = auto()
    #: Some of the slot's data is on another node, but the slot cannot move there.  A person has to
    #: decide.
    SCATTERED = auto()


class DataLocation(NamedTuple):
    """Where the data of one slot is."""

    verdict: Verdict
    nodes: Whereabouts
    #: the kept volumes that the slot's own spec mounts, without those of services that share its home
    own: Sequence[KeptVolume]
    #: the records of the `own` volumes whose current copy is gone, unidentifiable, or was never seen
    unusable: Sequence[VolumeRecord]
    #: the homes on which a task may start.  Among several homes, only those with current copies are
    #: eligible, provided that one of these is ready
    eligible: list[Node]
    #: the homes that have some of the volumes only as old copies, each with those volumes' names
    old_at_home: Sequence[tuple[Node, list[str]]]
    #: volume name → the node with its current copy, if that is not the home.  This includes the
    #: volumes of all services that share the home
    elsewhere: Mapping[str, Node] = {}
    #: the remaining volumes of the services that share the home, which are not in `elsewhere`;
    #: empty if `elsewhere` is empty
    rest: Sequence[KeptVolume] = ()
    #: the node that is to become the home, if the verdict is `FOLLOWS`
    target: Node | None = None


def locate_data(view: View, spec: ServiceSpec, slot: int) -> DataLocation:
    """Return where the data is that a task of this sticky spec needs in this slot.

    A volume's record belongs to the slot if it names the slot's home label, if it has a copy on the
    slot's home, or if an earlier service of the same stack has left it behind.  A renamed service
    has a new home label, so it finds only those of its volumes that its stack declares.
    """
    label = make_home_label(spec, slot)
    nodes = whereabouts(view, label)
    home = next(iter(nodes.homes), None)
    own_volumes = list_own_volumes(view, spec, slot, home)
    unusable = _list_unusable(view, own_volumes, label, nodes.homes)
    eligible = _list_eligible(view, label, nodes.homes)
    old_at_home = [
        (node, names) for node in nodes.homes if (names := list_old_volumes(view, spec, slot, node))
    ]
    in_place = DataLocation(Verdict.IN_PLACE, nodes, own_volumes, unusable, eligible, old_at_home)
    if len(nodes.homes) > 1 or (home is None and nodes.claimant):
        return in_place._replace(verdict=Verdict.UNDECIDED)
    is_own_data_elsewhere = bool(_list_elsewhere(view, own_volumes, label, home))
    if home and own_volumes and not is_own_data_elsewhere:
        return in_place
    volumes = list_home_volumes(view, spec, slot, home)
    elsewhere = _list_elsewhere(view, volumes, label, home)
    rest = [volume for volume in volumes if volume.name not in elsewhere]
    if elsewhere and (target := _find_target(view, spec, slot, home)):
        return in_place._replace(
            verdict=Verdict.FOLLOWS, elsewhere=elsewhere, rest=rest, target=target
        )
    # If the slot has a home, only the service's own volumes matter.  If it has none, the volumes of
    # all services that will share the new home matter.
    is_scattered = is_own_data_elsewhere if home else bool(elsewhere)
    if is_scattered:
        return in_place._replace(verdict=Verdict.SCATTERED, elsewhere=elsewhere, rest=rest)
    return in_place


def find_awaited_volume(view: View, service: Service, slot: int) -> VolumeRecord | None:
    """Return a missing or unusable volume about which a person must decide before the slot runs."""
    spec = view.bound_spec(service)
    if (
        service.is_stopped
        or slot > view.scaled_spec(service).replicas
        or not is_sticky(spec.labels)
    ):
        return None
    return next(iter(locate_data(view, spec, slot).unusable), None)


def _list_eligible(view: View, label: str, homes: list[Node]) -> list[Node]:
    if len(homes) <= 1:
        return homes
    current_ids = {record.node_id for record in view.volumes_of_home(label)}
    homes_with_current_copy = [node for node in homes if node.id in current_ids]
    return (
        homes_with_current_copy if any(node.is_ready for node in homes_with_current_copy) else homes
    )


def _list_unusable(
    view: View, volumes: Sequence[KeptVolume], label: str, homes: Sequence[Node]
) -> list[VolumeRecord]:
    """Return the records of the volumes whose condition keeps the slot's tasks from starting."""
    if not homes and label in view.losses():
        return []  # The slot waits because it has lost its home, and not for single volumes.
    home_ids = {node.id for node in homes}
    unusable = []
    for volume in volumes:
        record = volume.record
        if record is None or not record.condition.blocks_starts:
            continue
        is_elsewhere = record.node_id and record.node_id not in home_ids
        # A request to use the copy on the slot's only home settles the matter.
        is_home_requested = home_ids == {record.requested_node}
        if not is_elsewhere and not is_home_requested:
            unusable.append(record)
    return unusable


def _list_elsewhere(
    view: View, volumes: Sequence[KeptVolume], label: str, home: Node | None
) -> dict[str, Node]:
    """Map the name of each volume whose current copy is not at the home to that copy's node.

    A volume is left out if the home's copy of it was requested.  If the slot has lost its home, the
    lost node counts as the home, so that the slot does not follow the data that it has left there.
    """
    if home:
        home_id = home.id
    elif loss := view.losses().get(label):
        home_id = loss.node_id
    else:
        home_id = NO_NODE
    elsewhere = {}
    for volume in volumes:
        record = volume.record
        if record is None or record.condition is Condition.UNCHECKED:
            continue
        node = find_current_node(view, record)
        is_home_requested = home is not None and record.requested_node == home_id
        if node and node.id != home_id and not is_home_requested:
            elsewhere[record.name] = node
    return elsewhere


def _find_target(view: View, spec: ServiceSpec, slot: int, home: Node | None) -> Node | None:
    """Return the node that has all the slot's data, and so should replace `home`; or None.

    The slot keeps its home if it may have data there that no record tracks, as in a bind mount.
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
    has_bind_mounts = home is not None and any(
        mount.type == "bind" and not is_system_path(mount.source)
        for member in list_home_members(view, spec)
        for mount in list_data_mounts(member)
    )
    (target,) = nodes.values()
    return target if has_left_home and not has_bind_mounts else None


def _has_left(record: VolumeRecord, label: str, home: Node) -> bool:
    """Return whether a volume whose current copy is elsewhere has moved away from this home."""
    copy = record.find_copy(home.id)
    return not copy.is_rival if copy else label in record.homes


# ---- a slot's homes, and the nodes that contradict them


def whereabouts(view: View, label: str) -> Whereabouts:
    """Return the homes of the slot with this home label, and the nodes that contradict them."""
    return _add_stamps(view, label, _compare_with_host_memory(view, label))


def _compare_with_host_memory(view: View, label: str) -> Whereabouts:
    """Return the slot's recorded homes, and the nodes whose hosts remember otherwise."""
    loss = view.losses().get(label)
    # Even if the slot has lost its home, claims from before that node became the home are outdated.
    last_bound_at = loss.bound_at if loss else 0
    homes = []
    outdated = []
    claimants: list[tuple[Timestamp, Node]] = []
    for node in view.nodes_marked(label):
        report = find_report(node, label)
        if label in node.homes:
            homes.append(node)
            if report and not report.is_home:
                outdated.append(node)
            latest_binding = report if report and report.is_home else find_binding(node, label)
            last_bound_at = max(last_bound_at, latest_binding.at)
        elif report and report.is_home:
            claimants.append((report.at, node))
    if not claimants:
        return Whereabouts(homes, outdated, None)
    claimed_at, claimant = max(claimants, key=_rank_claim)
    return Whereabouts(homes, outdated, claimant if claimed_at >= last_bound_at else None)


def _rank_claim(claim: tuple[Timestamp, Node]) -> tuple[Timestamp, Timestamp, str]:
    """Rank claims by their time, and then prefer the node that joined last.

    A host that has joined again twice has two node records with the same claim.
    """
    claimed_at, node = claim
    return claimed_at, node.meta.created_at, node.id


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
        mounted_names = {volume.name for volume in list_home_volumes(view, *slot, home)}
        records = [record for record in records if record.name in mounted_names]
    if home_ids:
        records = [record for record in records if record.node_id in home_ids]
    elif label not in view.losses():
        # A slot without a home first moves to the node with the current copy, and its rivals count
        # only then.  So consider just the records whose node is gone.
        records = [record for record in records if view.node(record.node_id) is None]
    rivals = {node.id: node for record in records for node in list_rivals(view, record)}
    claimants = [node for node in rivals.values() if node.id not in home_ids]
    if len(claimants) > 1:
        return Contest(location.homes, [], claimants[-1])
    replaced_node_ids = {
        record.node_id for record in records if record.condition is Condition.REPLACED
    }
    outdated = [
        node for node in location.homes if node in location.outdated or node.id in replaced_node_ids
    ]
    return Whereabouts(location.homes, outdated, claimants[0] if claimants else location.claimant)


# ---- a slot has lost its home


def is_lost(view: View, slot: tuple[str, int]) -> bool:
    """Return whether the slot's home is down or gone, and its host has not joined again."""
    label = home_label(*slot)
    location = whereabouts(view, label)
    if location.claimant:
        return False
    if location.homes:
        return all(node.status.state is NodeState.DOWN for node in location.homes)
    return label in view.losses()


def was_last_home(view: View, node: Node, label: str) -> bool:
    """Return whether the node was the most recent home of a slot that it no longer has."""
    location = whereabouts(view, label)
    if location.homes or location.claimant:
        return node is location.claimant
    if loss := view.losses().get(label):
        return node.id == loss.node_id
    former_homes = list_former_homes(view, label)
    left_at = {
        former.id: former.home_changes[label].at
        for former in former_homes
        if label in former.home_changes
    }
    return left_at.get(node.id, 0) == max(left_at.values(), default=0)


def find_returned_host(view: View, loss: Loss) -> Node | None:
    """Return the node with the lost data, if it is back after the slot has got another home.

    The host has a new node id if it joined again, so its hostname counts too.  A reinstalled host of
    the same name is not mistaken for it, because it does not remember the slot.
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
    """Return the ready nodes on which a move or restore has left a copy of the slot's data."""
    label = home_label(*slot)
    if (spec_and_slot := find_sticky_slot(view, label)) is None:
        return []
    nodes = _list_ready_former_homes(view, label)
    return [
        node
        for node in nodes
        if not all(
            _is_removed(view, node, name) for name in list_old_volumes(view, *spec_and_slot, node)
        )
    ]


def _is_removed(view: View, node: Node, name: str) -> bool:
    """Return whether the node has reported that its old copy is gone.

    The label that marks the copy as old does not tell: `docker volume prune` leaves it in place.
    """
    would_be_reported = has_reported_copies(node) and bool(view.volumes_named(name))
    return would_be_reported and find_record_on(view, name, node.id) is None


def _list_ready_former_homes(view: View, label: str) -> list[Node]:
    return [node for node in list_former_homes(view, label) if node.status.state is NodeState.READY]


# ---- copies that are not the current one


def is_old_copy(view: View, node: Node, name: str) -> bool:
    """Return whether another copy has replaced the node's volume, and nobody has requested it back.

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
    """Return whether the node's volume `name` may be the newest copy, judging by slots' homes.

    `is_user` takes a home label, and tells whether that slot uses the volume.  The result is True
    if the node is the home of such a slot, claims it, or was its last home.  It is also True if the
    slot's home is known to have only an old copy.
    """
    labels_lost_here = (loss.id for loss in view.losses().values() if loss.node_id == node.id)
    nodes_with_old_copy = view.nodes_marked(with_old_copy(name))
    labels_with_old_copy = (label for other in nodes_with_old_copy for label in other.homes)
    labels = (*node.homes, *claims(node), *labels_lost_here, *labels_with_old_copy)
    return any(is_user(label) for label in labels)


def find_old_copies(view: View, spec: ServiceSpec, slot: int) -> list[Node]:
    """Return the nodes on which a sticky slot without a home could find old data.

    This follows from the records: nobody has looked whether the volumes are still there.
    """
    label = make_home_label(spec, slot)
    is_shared = bool(spec.labels.get(SHARED_HOME))
    if not is_sticky(spec.labels) or homes_of(view, label):
        return []
    members = list_home_members(view, spec)
    sources = [source for member in members for source in list_written_sources(member)]
    copies = [*find_marked_copies(view, spec, slot), *_find_recorded_old_copies(view, spec, slot)]
    # Former homes may have old data too, without a mark.  For a shared home they are checked only
    # after a loss.  Otherwise its marks are exact: `down --volumes` removes them with the data.
    loss = view.losses().get(label)
    if sources and (loss or not is_shared):
        has_common_source = any(".Task.Slot" not in source for source in sources)
        left_homes = _list_left_homes(view, label, of_any_slot=has_common_source)
        earlier_homes = (node for node, key in left_homes if not was_last_home(view, node, key))
        kept_sources = {mount.source for member in members for mount in list_kept_mounts(member)}
        is_settled = is_shared and loss and loss.is_accepted and kept_sources.issuperset(sources)
        copies += (node for node in earlier_homes if not (is_settled and has_reported_copies(node)))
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
    """Return the nodes that have an old copy of one of the slot's volumes, by the records."""
    records = (volume.record for volume in list_home_volumes(view, spec, slot, None))
    copies = (copy for record in records if record for copy in record.copies if not copy.is_rival)
    return [node for copy in copies if (node := view.node(copy.node_id))]
