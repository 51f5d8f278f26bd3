"""What one node is told of the data plane.

Each session reads the `PlaneLog` on from its position, and takes what concerns its node's networks.
A new session is sent the shards that its node lacks (`wire.plane_shards`).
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

#: A larger portion is sent part by part: users choose the size of a part, and a message has a limit.
PORTION_BYTES = 1 << 20

_Held = frozenset[NetworkID]


class PlaneFeed:
    """One session's data plane: a core that turns the log into messages."""

    def __init__(self, node_id: NodeID, log: PlaneLog, request: PlaneRequest | None = None) -> None:
        self._node_id, self._log = node_id, log
        #: what the node had when it subscribed, until it has been answered
        self._request = request
        #: the first change that the node was not told; None before it was told anything
        self._position: int | None = None
        #: networks whose parts the node has
        self._held: _Held = frozenset()
        #: the node is to keep the digest of what it was told
        self._is_marked = False
        #: what that should be; 0 = not known
        self._digest = 0

    def mark(self) -> _Held | None:
        """The networks that a digest of the plane is to cover; None if the node lags behind."""
        if self._position != self._log.end:
            return None
        self._is_marked, self._digest = True, 0  # an unsent digest is of the mark before
        return self._held

    def confirm(self, digest: int) -> None:
        """Set the digest to send, computed as of the last `mark`."""
        self._digest = digest

    def next(self, view: View) -> Iterator[bytes]:
        """Yield packed `PlaneChange`s up to `view`, which the log must already have recorded.

        Exhaust the iterator before the next call.  The store may change between two messages.
        """
        log, end = self._log, self._log.end
        position, request, self._request = self._position, self._request, None
        is_first = position is None or not log.reaches(position)
        known: _Held = frozenset() if is_first else self._held
        held = _networks_of(view, self._node_id)
        parts = [msgspec.Raw(pack(NetworkPart(id=one))) for one in sorted(known - held)]
        if position is not None and not is_first:
            parts += log.encoded_since(position, {NODES, *known & held})
        self._held, self._position = held, end
        headers = _headers(view, held - known)
        wholes = [log.whole(view, NODES)] if is_first else []
        wholes += [log.whole(view, header.id) for header in headers]
        parts.extend(msgspec.Raw(pack(part)) for whole in wholes for part in _missed(log, whole))
        head = log.head(self._node_id) if is_first else PlaneChange(has_more=True)
        head = msgspec.structs.replace(head, parts=headers, is_complete=is_first and not request)
        if self._is_marked or self._digest:
            mark = PlaneChange(
                is_marked=self._is_marked, digest=self._digest, form=form(), has_more=True
            )
            self._is_marked, self._digest = False, 0
            yield pack(mark)
        if wholes:
            yield from _lacking(head, wholes, request.shards if request else ())
        if len(list(_fitting(parts))) > 1:
            # The last message is empty, because a waiting stream keeps it in memory.
            yield from _in_portions(parts)
            yield _message(())
        elif wholes or parts:
            yield _message(parts)


def _lacking(head: PlaneChange, wholes: Sequence[Whole], had: Sequence[int]) -> Iterator[bytes]:
    """The head with the shards that the node is to remove, and then those that it lacks."""
    for whole in wholes:
        while whole.fill():
            yield pack(PlaneChange(has_more=True))  # others have their turn between two messages
    shards = dict(itertools.chain.from_iterable(whole.shards for whole in wholes))
    stale = tuple(name for name in had if name not in shards)
    for name in had:
        shards.pop(name, None)
    yield pack(msgspec.structs.replace(head, stale=stale))
    yield from _in_portions(itertools.chain.from_iterable(shards.values()))


def _in_portions(parts: Iterable[msgspec.Raw]) -> Iterator[bytes]:
    return (_message(portion, has_more=True) for portion in _fitting(parts))


def _fitting(parts: Iterable[msgspec.Raw]) -> Iterator[Sequence[msgspec.Raw]]:
    for portion in portions(parts):
        if sum(map(len, portion)) <= PORTION_BYTES:
            yield portion
        else:
            yield from ([part] for part in portion)


def _message(parts: Iterable[msgspec.Raw], *, has_more: bool = False) -> bytes:
    return pack(PlaneChange(parts=cast("tuple[Part, ...]", tuple(parts)), has_more=has_more))


def _headers(view: View, ids: _Held) -> tuple[NetworkPart, ...]:
    """In the order of the networks."""
    return tuple(network_part(n) for n in view.networks().values() if n.id in ids) if ids else ()


def _missed(log: PlaneLog, whole: Whole) -> list[Part]:
    changes = log.since(whole.position)
    assert changes is not None
    return [p for p in changes if place_of(p) == whole.place and not isinstance(p, NetworkPart)]


def _networks_of(view: View, node_id: NodeID) -> _Held:
    """None, if the node is unknown or has no address; one without a VNI does not stand yet."""
    node = view.node(node_id)
    held = (view.network(address.network_id) for address in node.addresses) if node else ()
    return frozenset(network.id for network in held if network and network.vni)
