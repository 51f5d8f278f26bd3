"""Builds the messages that keep one node's network configuration up to date.

That configuration is called the *data plane*, and each of its entries a *part*.  Each session reads
the `PlaneLog` from its own position onward, and takes the changes in its node's networks.

For a new session, the parts are grouped into *shards*, each identified by a checksum.  The node
lists the shards that it has, and is sent only the others (`wire.plane_shards`).
"""

import itertools
from collections.abc import Iterable, Iterator, Sequence
from typing import cast

import msgspec

from swarmd.dispatcher.feed.build import network_part
from swarmd.dispatcher.feed.plane_log import NODES, PlaneLog, Whole, portions
from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.networking.dataplane_delta import NetworkPart, Part, PlaneChange, form, place_of
from swarmd.store.view import View
from swarmd.wire.packed import pack
from swarmd.wire.plane_shards import PlaneRequest

#: A batch that is larger than this is sent part by part, because users choose the size of a part,
#: and a message has a size limit.
PORTION_BYTES = 1 << 20

_NetworkIDs = frozenset[NetworkID]


class PlaneFeed:
    """Turns the log into the data plane messages of one session.  It does no I/O."""

    def __init__(self, node_id: NodeID, log: PlaneLog, request: PlaneRequest | None = None) -> None:
        self._node_id = node_id
        self._log = log
        #: the shards that the node had when it subscribed; None once they have been answered
        self._request = request
        #: the position of the first unsent change; None before the first message
        self._position: int | None = None
        #: networks whose parts the node has
        self._network_ids: _NetworkIDs = frozenset()
        #: whether to tell the node to record the digest of what it was sent so far
        self._is_marked = False
        #: the expected value of that digest; 0 if unknown
        self._digest = 0

    def mark(self) -> _NetworkIDs | None:
        """Start a digest check.  Return the networks that it covers, or None if the node lags."""
        if self._position != self._log.end:
            return None
        self._is_marked = True
        self._digest = 0  # an unsent digest belongs to the previous mark
        return self._network_ids

    def confirm(self, digest: int) -> None:
        """Set the digest to send, computed as of the last `mark`."""
        self._digest = digest

    def next(self, view: View) -> Iterator[bytes]:
        """Yield packed `PlaneChange`s up to `view`, which the log must already have recorded.

        Exhaust the iterator before the next call.  The store may change between two messages.
        """
        log = self._log
        end = self._log.end
        position = self._position
        request = self._request
        self._request = None
        needs_whole_plane = position is None or not log.reaches(position)
        previous_ids: _NetworkIDs = frozenset() if needs_whole_plane else self._network_ids
        current_ids = _networks_of(view, self._node_id)
        parts = [
            msgspec.Raw(pack(NetworkPart(id=network_id)))
            for network_id in sorted(previous_ids - current_ids)
        ]
        if position is not None and not needs_whole_plane:
            staying_ids = previous_ids & current_ids
            parts += log.encoded_since(position, {NODES, *staying_ids})
        self._network_ids = current_ids
        self._position = end
        headers = _headers(view, current_ids - previous_ids)
        snapshots = [log.whole(view, NODES)] if needs_whole_plane else []
        snapshots += [log.whole(view, header.id) for header in headers]
        parts.extend(
            msgspec.Raw(pack(part))
            for snapshot in snapshots
            for part in _changes_after(log, snapshot)
        )
        head = log.head(self._node_id) if needs_whole_plane else PlaneChange(has_more=True)
        head = msgspec.structs.replace(
            head, parts=headers, is_complete=needs_whole_plane and not request
        )
        if self._is_marked or self._digest:
            mark = PlaneChange(
                is_marked=self._is_marked, digest=self._digest, form=form(), has_more=True
            )
            self._is_marked = False
            self._digest = 0
            yield pack(mark)
        if snapshots:
            yield from _sync_shards(head, snapshots, request.shards if request else ())
        batch_count = len(list(_split_batches(parts)))
        if batch_count > 1:
            # The last message is empty, because a waiting stream keeps it in memory.
            yield from _encode_batches(parts)
            yield _encode_message(())
        elif snapshots or parts:
            yield _encode_message(parts)


def _sync_shards(
    head: PlaneChange, snapshots: Sequence[Whole], node_shards: Sequence[int]
) -> Iterator[bytes]:
    """Yield the head, which names the node's stale shards, and then the shards that it lacks."""
    for snapshot in snapshots:
        while snapshot.fill():
            yield pack(PlaneChange(has_more=True))  # other tasks run between two messages
    shards = dict(itertools.chain.from_iterable(snapshot.shards for snapshot in snapshots))
    stale = tuple(name for name in node_shards if name not in shards)
    for name in node_shards:
        shards.pop(name, None)
    yield pack(msgspec.structs.replace(head, stale=stale))
    yield from _encode_batches(itertools.chain.from_iterable(shards.values()))


def _encode_batches(parts: Iterable[msgspec.Raw]) -> Iterator[bytes]:
    return (_encode_message(batch, has_more=True) for batch in _split_batches(parts))


def _split_batches(parts: Iterable[msgspec.Raw]) -> Iterator[Sequence[msgspec.Raw]]:
    for batch in portions(parts):
        if sum(map(len, batch)) <= PORTION_BYTES:
            yield batch
        else:
            yield from ([part] for part in batch)


def _encode_message(parts: Iterable[msgspec.Raw], *, has_more: bool = False) -> bytes:
    return pack(PlaneChange(parts=cast("tuple[Part, ...]", tuple(parts)), has_more=has_more))


def _headers(view: View, ids: _NetworkIDs) -> tuple[NetworkPart, ...]:
    """Return the header parts of these networks, in the view's order."""
    if not ids:
        return ()
    return tuple(network_part(network) for network in view.networks().values() if network.id in ids)


def _changes_after(log: PlaneLog, snapshot: Whole) -> list[Part]:
    """Return the changes to the snapshot's parts that were logged after it was taken."""
    changes = log.since(snapshot.position)
    assert changes is not None
    return [
        part
        for part in changes
        if place_of(part) == snapshot.place and not isinstance(part, NetworkPart)
    ]


def _networks_of(view: View, node_id: NodeID) -> _NetworkIDs:
    """Return the networks in which the node has an address, except those that have no VNI yet."""
    node = view.node(node_id)
    networks = (view.network(address.network_id) for address in node.addresses) if node else ()
    return frozenset(network.id for network in networks if network and network.vni)
