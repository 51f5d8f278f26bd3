"""Compares the homes of sticky slots in the records with what the nodes remember."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from swarmd.model.cluster import BEGINNING, to_logical_time
from swarmd.model.features import HOME_CHANGES_LEVEL
from swarmd.model.node import Node
from swarmd.model.settings import home_service
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, HomeChanges, merged, newer
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.marks import REMEMBERING
from swarmd.store.view import View


class Whereabouts(NamedTuple):
    """Where the data of one slot is."""

    #: the nodes that have the slot's label; several only if the operator added one
    homes: list[Node]
    #: those of them that remember losing the label
    outdated: list[Node]
    #: a node without the label that remembers getting it, and no earlier than the homes did
    claimant: Node | None

    @property
    def is_in_doubt(self) -> bool:
        """Whether a node contradicts the records."""
        return bool(self.outdated or self.claimant)

    @property
    def heir(self) -> Node | None:
        """The claimant, unless a home contradicts it: a slot leaves no home on another's word."""
        return self.claimant if self.homes == self.outdated else None


def whereabouts(view: View, label: str) -> Whereabouts:
    """Where the data of the slot with this `home_label` is."""
    loss = view.losses().get(label)
    # A home that is gone still overrules the claims from before its time.
    homes, outdated, since = [], [], loss.bound_at if loss else 0
    rivals: list[tuple[Timestamp, Node]] = []
    for node in view.nodes_marked(label):
        news = _news(node, label)
        if label in node.spec.labels:
            homes.append(node)
            if news and not news.is_home:
                outdated.append(node)
            latest = news if news and news.is_home else _recorded(node, label)
            since = max(since, latest.at)
        elif news and news.is_home:
            rivals.append((news.at, node))
    # A host that joined again twice has two records with the same claim.
    at, claimant = max(
        rivals, key=lambda one: (one[0], one[1].meta.created_at, one[1].id), default=(0, None)
    )
    return Whereabouts(homes, outdated, claimant if at >= since else None)


def claims(node: Node) -> dict[str, Timestamp]:
    """The home labels that the node lacks but remembers getting, each with that time."""
    told = node.description.homes if node.description else NO_CHANGES
    news = ((label, _news(node, label)) for label in told if label not in node.spec.labels)
    return {label: one.at for label, one in news if one and one.is_home}


def overruled(view: View, now: Timestamp) -> Iterator[Node]:
    """The nodes with claims that are older than another node's home, with those claims recorded as lost.

    Otherwise such a claim would count again when that home is gone.
    """
    lost = HomeChange(is_home=False, at=to_logical_time(view.cluster, now))
    for node in view.nodes_marked(REMEMBERING):
        if made := {label: lost for label, at in claims(node).items() if at < _since(view, label)}:
            changes = merged(NO_CHANGES, {**node.home_changes, **made})
            yield msgspec.structs.replace(node, home_changes=changes)


def is_down_since_restore(view: View, node: Node) -> bool:
    """Whether a node that is down has been so since the swarm's last restore or recovery."""
    restored_at = view.cluster.restored_at if view.cluster else 0
    return bool(restored_at) and node.status.since < restored_at + BEGINNING


def homes_of(view: View, label: str) -> list[Node]:
    """The nodes that have this `home_label`; several only if the operator added one."""
    return [node for node in view.nodes_marked(label) if label in node.spec.labels]


def _since(view: View, label: str) -> Timestamp:
    return max((_recorded(node, label).at for node in homes_of(view, label)), default=0)


def _recorded(node: Node, label: str) -> HomeChange:
    return node.home_changes.get(label) or HomeChange(is_home=True, at=0)


def _news(node: Node, label: str) -> HomeChange | None:
    """What the node remembers, unless the label has changed since."""
    remembered = node.description.homes.get(label) if node.description else None
    known = node.home_changes.get(label)
    return None if remembered and known and known.at >= remembered.at else remembered


def recorded_changes(view: View, node: Node) -> HomeChanges:
    """What a node is told to remember.  Nothing while a manager could change labels unrecorded."""
    if level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    labels = filter(home_service, node.spec.labels)
    return {**node.home_changes, **{label: _recorded(node, label) for label in labels}}


def forgotten_changes(view: View, node: Node, remembered: HomeChanges) -> HomeChanges:
    """Those of the changes that a node reports which the records can have lost.

    They lose only what came before a restore, or before the node joined.  So a later decision
    always wins, whatever the node reports.
    """
    if view.cluster is None or level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return NO_CHANGES
    before = max(view.cluster.begun_at, to_logical_time(view.cluster, node.meta.created_at))
    unknown = newer(remembered, recorded_changes(view, node))
    return merged(NO_CHANGES, {label: one for label, one in unknown.items() if one.at < before})


def relabelled(view: View, node: Node, labels: Mapping[str, str], now: Timestamp) -> Node:
    """The node with other labels, and with the time of each home label that differs."""
    old, changes = node.spec.labels, node.home_changes
    if level_of(view.cluster) >= HOME_CHANGES_LEVEL:
        made = {
            label: HomeChange(is_home=label in labels, at=to_logical_time(view.cluster, now))
            for label in filter(home_service, {**old, **labels})
            if old.get(label) != labels.get(label)
        }
        changes = merged(NO_CHANGES, {**changes, **made})
    spec = msgspec.structs.replace(node.spec, labels=labels)
    return msgspec.structs.replace(node, spec=spec, home_changes=changes)
