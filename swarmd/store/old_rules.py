"""The rules from before volumes had records: what hosts remember, and what labels and losses imply.

Each host remembers when it got or lost a home label.  That memory can hold a slot back and point to a
node, but there the stamp admits a task or not.  It decides alone only on an older node, and for a
slot without a kept volume, such as one with a bound folder.  Pure.

Only these entrances may import this module, which `lint-imports` checks:

    a host reports, or is told what to remember     `forgotten_changes`, `recorded_changes`
    a volume gets its first record                  `add_known_copies`
    a restore or a second join has misled a slot    `overruled`, `request_home`
    a slot has lost its home                        `find_former_homes`
    `data_location` weighs the memory               `recall`, `claims`, `list_left_homes`, `has_left_last`
"""

from collections.abc import Iterator

import msgspec

from swarmd.model.cluster import to_logical_time
from swarmd.model.features import HOME_CHANGES_LEVEL, LOSSES_LEVEL
from swarmd.model.node import Node, NodeState
from swarmd.model.settings import home_label, home_service
from swarmd.model.storage import volume_record
from swarmd.model.storage.data_labels import read_homes, read_old_copies
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, HomeChanges, merged, newer
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, level_of
from swarmd.store.homes import homes_of
from swarmd.store.marks import REMEMBERING, former_home_labels, former_home_mark, with_old_copy
from swarmd.store.view import View
from swarmd.store.volume_records import (
    can_stamp,
    find_current_node,
    find_record_on,
    list_slot_records,
    store_record,
)

# ---- what older versions have written


def adopt_labels(node: Node) -> Node:
    """The node with the homes and old copies that its labels name, unless it has records of any.

    A version before 0.6 writes only the labels, and drops both fields from each node that it reads.
    So fields that are there were written together with the labels, and are never outdated.
    """
    if node.homes or node.old_copies or not node.spec.labels:
        return node
    homes = read_homes(node.spec.labels)
    old_copies = read_old_copies(node.spec.labels)
    if not (homes or old_copies):
        return node
    return msgspec.structs.replace(node, homes=homes, old_copies=old_copies)


# ---- what hosts remember


def recorded_changes(view: View, node: Node) -> HomeChanges:
    """Return the changes of home labels that a node must store on its disk.

    There are none while an older manager could change labels without recording that.
    """
    if level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    return {**node.home_changes, **{label: _recorded_change(node, label) for label in node.homes}}


def forgotten_changes(view: View, node: Node, remembered: HomeChanges) -> HomeChanges:
    """Return those of a node's reported changes that the records may have lost.

    They lose only what came before a restore, or before the node joined.  So a later decision
    always wins, whatever the node reports.
    """
    if view.cluster is None or level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    cutoff = max(view.cluster.begun_at, to_logical_time(view.cluster, node.meta.created_at))
    unknown = newer(remembered, recorded_changes(view, node))
    return merged(
        NO_CHANGES, {label: change for label, change in unknown.items() if change.at < cutoff}
    )


def recall(view: View, label: str) -> tuple[list[Node], Node | None]:
    """The slot's homes that remember losing it, and another node that remembers getting it later."""
    loss = view.losses().get(label)
    # A home that is gone still overrules the claims from before its time.
    since = loss.bound_at if loss else 0
    outdated = []
    claimants: list[tuple[Timestamp, Node]] = []
    for node in view.nodes_marked(label):
        report = _reported_change(node, label)
        if label in node.homes:
            if report and not report.is_home:
                outdated.append(node)
            latest = report if report and report.is_home else _recorded_change(node, label)
            since = max(since, latest.at)
        elif report and report.is_home:
            claimants.append((report.at, node))
    # A host that joined again twice has two records with the same claim.
    claimed_at, claimant = max(
        claimants,
        key=lambda claim: (claim[0], claim[1].meta.created_at, claim[1].id),
        default=(0, None),
    )
    return outdated, claimant if claimed_at >= since else None


def claims(node: Node) -> dict[str, Timestamp]:
    """The home labels that the node lacks but remembers getting, each with that time."""
    reported = node.description.homes if node.description else NO_CHANGES
    reports = (
        (label, _reported_change(node, label)) for label in reported if label not in node.homes
    )
    return {label: change.at for label, change in reports if change and change.is_home}


def overruled(view: View, now: Timestamp) -> Iterator[Node]:
    """Yield each node whose claims predate another node's home, with those claims marked lost.

    Otherwise such a claim would count again when that home is gone.
    """
    lost = HomeChange(is_home=False, at=to_logical_time(view.cluster, now))
    for node in view.nodes_marked(REMEMBERING):
        if updates := {
            label: lost
            for label, at in claims(node).items()
            if at < _latest_binding_time(view, label)
        }:
            changes = merged(NO_CHANGES, {**node.home_changes, **updates})
            yield msgspec.structs.replace(node, home_changes=changes)


def _latest_binding_time(view: View, label: str) -> Timestamp:
    """Return when the slot's newest home got its label; 0 if unknown."""
    return max((_recorded_change(node, label).at for node in homes_of(view, label)), default=0)


def _recorded_change(node: Node, label: str) -> HomeChange:
    """Return the label's last recorded change on a home; by default, a binding at time 0."""
    return node.home_changes.get(label) or HomeChange(is_home=True, at=0)


def _reported_change(node: Node, label: str) -> HomeChange | None:
    """Return the label's change that the node reports, unless the recorded one is as recent."""
    remembered = node.description.homes.get(label) if node.description else None
    known = node.home_changes.get(label)
    return None if remembered and known and known.at >= remembered.at else remembered


# ---- former homes, which may have old data


def find_former_homes(view: View, label: str) -> list[Node]:
    """The ready nodes that the slot has left."""
    nodes = view.nodes_marked(former_home_mark(home_service(label)))
    ready = (node for node in nodes if node.status.state is NodeState.READY)
    return [node for node in ready if label in former_home_labels(node)]


def list_left_homes(view: View, label: str, *, of_any_slot: bool) -> Iterator[tuple[Node, str]]:
    """Yield each node that was a home of the slot, with the label that it had.

    With `of_any_slot`, the service's other slots count too, on nodes that are now home to none.
    """
    service = home_service(label)
    for node in view.nodes_marked(former_home_mark(service)):
        labels = {key for key in former_home_labels(node) if home_service(key) == service}
        if not of_any_slot or service in map(home_service, node.homes):
            labels &= {label}
        yield from ((node, key) for key in labels)


def has_left_last(view: View, node: Node, label: str) -> bool:
    """Whether the node was the last home of a slot that no node has or claims."""
    if loss := view.losses().get(label):
        return node.id == loss.node_id
    if level_of(view.cluster) < LOSSES_LEVEL:
        return False  # a later home may have been removed without a trace
    former_homes = view.nodes_marked(former_home_mark(home_service(label)))
    times = {n.id: n.home_changes[label].at for n in former_homes if label in n.home_changes}
    return times.get(node.id, 0) == max(times.values(), default=0)


# ---- from these facts to records


def add_known_copies(view: View, record: VolumeRecord, home: Node) -> VolumeRecord:
    """A volume's first record, with the copies that earlier moves and restores have left."""
    for node in view.nodes_marked(with_old_copy(record.name)):
        if find_record_on(view, record.name, node.id) is None:
            record = volume_record.add_old_copy(record, node.id)
    rival = _find_former_target(view, record.name, home)
    return volume_record.add_rival(record, rival.id) if rival else record


def _find_former_target(view: View, name: str, home: Node) -> Node | None:
    """The node to which the volume last went from this home, if no label has taken that back.

    Before there were records, a rollback across a rename could return to the copy that had stayed.
    """
    switches = [
        operation
        for operation in view.operations().values()
        if operation.phase is Phase.DONE
        and operation.action in (Action.MOVE, Action.RESTORE, Action.IMPORT)
        and any(volume.name == name for volume in operation.volumes)
        and home.id in (operation.source, operation.node_id)
    ]
    last = max(switches, key=lambda operation: operation.since, default=None)
    if last is None or last.node_id == home.id or (node := view.node(last.node_id)) is None:
        return None
    is_home = home_label(last.service, last.slot) in node.homes
    has_record = any(record.node_id == node.id for record in view.volumes_named(name))
    return node if is_home and not has_record else None


def request_home(view: View, label: str, node: Node) -> Iterator[Change]:
    """The changes that ask for the copies on a node that claims a slot.

    Its claim does not count against a copy that went on elsewhere under another name.
    """
    for record in list_slot_records(view, label, node):
        copy = record.find_copy(node.id)
        is_heard = (copy and copy.is_rival) or not _has_moved_on(view, record, label, node)
        if record.node_id != node.id and is_heard:
            followed = volume_record.follow_claim(record, node.id, can_stamp=can_stamp(view, node))
            yield from store_record(view, followed)


def _has_moved_on(view: View, record: VolumeRecord, label: str, claimant: Node) -> bool:
    """Whether the current copy is no longer that of the slot which the node claims."""
    current, loss = find_current_node(view, record), view.losses().get(label)
    if current is None or label in current.homes:
        return False
    is_last_home = loss is not None and loss.node_id == current.id
    others = current.homes.keys() - claims(claimant).keys()
    return not is_last_home or not others.isdisjoint(record.homes)
