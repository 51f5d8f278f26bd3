"""The only writer of the two labels that show where data is: homes and old copies.  Pure.

Each function returns the node with its new labels.  A change of a home is noted with its time, which
the host then remembers.  What a user's write of a label asks for is in `volume_requests`.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from swarmd.model.cluster import to_logical_time
from swarmd.model.features import HOME_CHANGES_LEVEL
from swarmd.model.node import Node
from swarmd.model.settings import home_service
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, merged
from swarmd.model.storage.volumes import old_copy_label
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.old_copies import list_old_volumes
from swarmd.store.view import View
from swarmd.store.volume_records import find_sticky_slot


def add_home_label(view: View, node: Node, label: str, now: Timestamp) -> Node:
    """The node is a home of the slot with this label."""
    return _edit(view, node, now, added=[label])


def remove_labels(view: View, node: Node, labels: Collection[str], now: Timestamp) -> Node:
    """The node has ceased to be these homes, or to have these old copies."""
    return _edit(view, node, now, removed=labels)


def mark_old(view: View, node: Node, volume: str, now: Timestamp) -> Node:
    """The node's volume of this name is an old copy."""
    return _edit(view, node, now, added=[old_copy_label(volume)])


def unmark_old(view: View, node: Node, volumes: Iterable[str], now: Timestamp) -> Node:
    """Tasks may write to the node's volumes of these names."""
    return _edit(view, node, now, removed=set(map(old_copy_label, volumes)))


def switch_homes(
    view: View,
    source: Node | None,
    target: Node,
    homes: Collection[str],
    volumes: Iterable[str],
    now: Timestamp,
) -> list[Node]:
    """These homes go to the target, and leave these volumes on the source as old copies."""
    marks = set(map(old_copy_label, volumes))
    both = {*homes, *marks}
    left = [_edit(view, source, now, added=marks, removed=both)] if source else []
    return [*left, _edit(view, target, now, added=homes, removed=both)]


def unmark_named_copies(view: View, node: Node, labels: Mapping[str, str]) -> dict[str, str]:
    """The node's new labels, without the old-copy labels of each slot whose home label is new.

    Whoever gives a node the label of an existing slot has chosen the copy there.
    """
    marks = {
        old_copy_label(name)
        for label in filter(home_service, labels)
        if node.spec.labels.get(label) != labels[label] and (slot := find_sticky_slot(view, label))
        for name in list_old_volumes(view, *slot, node)
    }
    return {key: text for key, text in labels.items() if key not in marks}


def relabelled(view: View, node: Node, labels: Mapping[str, str], now: Timestamp) -> Node:
    """The node with other labels, and with the time of each home label that differs."""
    old, changes = node.spec.labels, node.home_changes
    if level_of(view.cluster) >= HOME_CHANGES_LEVEL:
        updates = {
            label: HomeChange(is_home=label in labels, at=to_logical_time(view.cluster, now))
            for label in filter(home_service, {**old, **labels})
            if old.get(label) != labels.get(label)
        }
        changes = merged(NO_CHANGES, {**changes, **updates})
    return replace(node, spec=replace(node.spec, labels=labels), home_changes=changes)


def _edit(
    view: View,
    node: Node,
    now: Timestamp,
    *,
    added: Collection[str] = (),
    removed: Collection[str] = (),
) -> Node:
    kept = {key: text for key, text in node.spec.labels.items() if key not in removed}
    return relabelled(view, node, kept | dict.fromkeys(sorted(added), "yes"), now)
