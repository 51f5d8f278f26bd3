"""Changes a node's homes and old copies, and is the only writer of the labels that show them.  Pure.

Each function returns the changed node.  A change of a home is noted with its time, which the host then
remembers.  What a user's write of a label asks of the volumes' records is in `volume_requests`.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from swarmd.model.base import Labels
from swarmd.model.cluster import to_logical_time
from swarmd.model.features import HOME_CHANGES_LEVEL
from swarmd.model.node import Node
from swarmd.model.storage.data_labels import (
    make_data_labels,
    read_homes,
    read_old_copies,
    without_data_labels,
)
from swarmd.model.storage.homes import NO_CHANGES, HomeChange, merged
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.view import View


def add_homes(view: View, node: Node, labels: Iterable[str], now: Timestamp) -> Node:
    """The node is a home of these slots."""
    return _note_changes(view, node, assume_homes(node, _add(node.homes, labels)), now)


def remove_homes(view: View, node: Node, labels: Collection[str], now: Timestamp) -> Node:
    """The node has ceased to be a home of these slots."""
    return _note_changes(view, node, assume_homes(node, _remove(node.homes, labels)), now)


def assume_homes(node: Node, homes: Labels) -> Node:
    """For a fork of the view: the node has always had these homes, so no change is noted."""
    return _show(replace(node, homes=homes))


def mark_old(node: Node, volumes: Iterable[str]) -> Node:
    """The node's volumes of these names are old copies."""
    return _show(replace(node, old_copies=_add(node.old_copies, volumes)))


def unmark_old(node: Node, volumes: Collection[str]) -> Node:
    """Tasks may write to the node's volumes of these names."""
    return _show(replace(node, old_copies=_remove(node.old_copies, volumes)))


def switch_homes(
    view: View,
    source: Node | None,
    target: Node,
    homes: Collection[str],
    volumes: Collection[str],
    now: Timestamp,
) -> list[Node]:
    """These homes go to the target, and leave these volumes on the source as old copies."""
    left = [mark_old(remove_homes(view, source, homes, now), volumes)] if source else []
    return [*left, unmark_old(add_homes(view, target, homes, now), volumes)]


def relabelled(view: View, node: Node, labels: Mapping[str, str], now: Timestamp) -> Node:
    """A user has given the node these labels, and so asks for the homes and old copies they name."""
    wanted = replace(
        node,
        spec=replace(node.spec, labels=labels),
        homes=read_homes(labels),
        old_copies=read_old_copies(labels),
    )
    return _note_changes(view, node, wanted, now)


def _show(node: Node) -> Node:
    labels = without_data_labels(node.spec.labels) | make_data_labels(node.homes, node.old_copies)
    return replace(node, spec=replace(node.spec, labels=labels))


def _note_changes(view: View, old: Node, new: Node, now: Timestamp) -> Node:
    """The new node, with the time of each home that differs."""
    if level_of(view.cluster) < HOME_CHANGES_LEVEL:
        return new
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
