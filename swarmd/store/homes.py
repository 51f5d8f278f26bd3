"""Compares the homes of sticky slots with the stamps of their volumes, and with what nodes remember.

A node's memory can hold a slot back and point to a node, but there the stamp admits a task or not.
Memory alone decides only on an older node, and for a slot without a kept volume.
"""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from swarmd.legacy.hook import keep_old_names
from swarmd.model.cluster import BEGINNING, to_logical_time
from swarmd.model.features import HOME_CHANGES_LEVEL
from swarmd.model.node import Node
from swarmd.model.settings import home_service
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, HomeChanges, merged, newer
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.marks import REMEMBERING
from swarmd.store.view import View
from swarmd.store.volume_records import find_sticky_slot, list_home_volumes, list_rivals


class Whereabouts(NamedTuple):
    """Where the data of one slot is."""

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


def whereabouts(view: View, label: str) -> Whereabouts:
    """Return the recorded and the claimed locations of the slot with this `home_label`."""
    loss = view.losses().get(label)
    # A home that is gone still overrules the claims from before its time.
    homes, outdated, since = [], [], loss.bound_at if loss else 0
    claimants: list[tuple[Timestamp, Node]] = []
    for node in view.nodes_marked(label):
        report = _reported_change(node, label)
        if label in node.spec.labels:
            homes.append(node)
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
    return _add_stamps(
        view, label, Whereabouts(homes, outdated, claimant if claimed_at >= since else None)
    )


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


def claims(node: Node) -> dict[str, Timestamp]:
    """The home labels that the node lacks but remembers getting, each with that time."""
    reported = node.description.homes if node.description else NO_CHANGES
    reports = (
        (label, _reported_change(node, label))
        for label in reported
        if label not in node.spec.labels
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


def is_down_since_restore(view: View, node: Node) -> bool:
    """Whether a node that is down has been so since the swarm's last restore or recovery.

    A node that has joined since then has never followed the managers from before.
    """
    restored_at = view.cluster.restored_at if view.cluster else 0
    return node.meta.created_at < restored_at and node.status.since < restored_at + BEGINNING


def homes_of(view: View, label: str) -> list[Node]:
    """The nodes that have this `home_label`; several only if the operator added one."""
    return [node for node in view.nodes_marked(label) if label in node.spec.labels]


def is_owner(view: View, name: str) -> bool:
    """Whether a service of this name exists, and owns a shared home."""
    service = view.service_named(name)
    return service is not None and view.spec(service).labels.get(SHARED_HOME) == name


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


def recorded_changes(view: View, node: Node) -> HomeChanges:
    """Return the changes of home labels that a node must store on its disk.

    There are none while an older manager could change labels without recording that.
    """
    if level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    labels = filter(home_service, node.spec.labels)
    return {**node.home_changes, **{label: _recorded_change(node, label) for label in labels}}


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


keep_old_names(__name__)
