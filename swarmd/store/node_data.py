"""Changes a node's homes and old copies, and is the only writer of the labels that show them.

A node is the *home* of each slot (replica of a service) whose data it has.  An *old copy* is a
volume that stayed on the node when its data moved to another node.

Each function returns the changed node.  A change of a home is recorded with its time, and the
node's host later stores that on its own disk.  `volume_requests` decides what a user's write of a
label means for the volumes' records.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from swarmd.model.base import Labels
from swarmd.model.cluster import to_logical_time
from swarmd.model.node import Node
from swarmd.model.storage.data_labels import (
    make_data_labels,
    read_homes,
    read_old_copies,
    without_data_labels,
)
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, merged
from swarmd.ports import Timestamp
from swarmd.store.view import View


def add_homes(view: View, node: Node, labels: Iterable[str], now: Timestamp) -> Node:
    """Return the node as a home of the slots with these labels too."""
    return _note_changes(view, node, assume_homes(node, _add(node.homes, labels)), now)


def remove_homes(view: View, node: Node, labels: Collection[str], now: Timestamp) -> Node:
    """Return the node without the homes of the slots with these labels."""
    return _note_changes(view, node, assume_homes(node, _remove(node.homes, labels)), now)


def assume_homes(node: Node, homes: Labels) -> Node:
    """Return the node as if it had always had these homes, for use in a fork of the view."""
    return _with_data_labels(replace(node, homes=homes))


def mark_old(node: Node, volumes: Iterable[str]) -> Node:
    """Return the node with its volumes of these names marked as old copies."""
    return _with_data_labels(replace(node, old_copies=_add(node.old_copies, volumes)))


def unmark_old(node: Node, volumes: Collection[str]) -> Node:
    """Return the node with these volumes no longer marked as old, so tasks may write to them."""
    return _with_data_labels(replace(node, old_copies=_remove(node.old_copies, volumes)))


def switch_homes(
    view: View,
    source: Node | None,
    target: Node,
    homes: Collection[str],
    volumes: Collection[str],
    now: Timestamp,
) -> list[Node]:
    """Move the homes to the target, and mark the volumes on the source as old copies.

    Return the changed nodes.
    """
    changed = []
    if source:
        former_home = remove_homes(view, source, homes, now)
        changed.append(mark_old(former_home, volumes))
    new_home = add_homes(view, target, homes, now)
    changed.append(unmark_old(new_home, volumes))
    return changed


def relabelled(view: View, node: Node, labels: Mapping[str, str], now: Timestamp) -> Node:
    """Return the node with a user's new labels, and with the homes and old copies that they name."""
    new_node = replace(
        node,
        spec=replace(node.spec, labels=labels),
        homes=read_homes(labels),
        old_copies=read_old_copies(labels),
    )
    return _note_changes(view, node, new_node, now)


def _with_data_labels(node: Node) -> Node:
    """Return the node with the labels that show its homes and old copies."""
    labels = without_data_labels(node.spec.labels) | make_data_labels(node.homes, node.old_copies)
    return replace(node, spec=replace(node.spec, labels=labels))


def _note_changes(view: View, old: Node, new: Node, now: Timestamp) -> Node:
    """Return the new node, with the time of the change recorded for each home that differs."""
    updates = {
        label: HomeChange(is_home=label in new.homes, at=to_logical_time(view.cluster, now))
        for label in {**old.homes, **new.homes}
        if old.homes.get(label) != new.homes.get(label)
    }
    return replace(new, home_changes=merged(NO_CHANGES, {**old.home_changes, **updates}))


def _add(entries: Labels, keys: Iterable[str]) -> Labels:
    return {**entries, **dict.fromkeys(sorted(keys), "yes")}


def _remove(entries: Labels, keys: Collection[str]) -> Labels:
    return {key: text for key, text in entries.items() if key not in keys}
