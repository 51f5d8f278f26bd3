"""How a node and a new leader find out which network configuration the node lacks.

A node's *data plane* is its network configuration, which the leader computes.  It is sent as
*parts*: one entry for each node, network, endpoint, service and backend (`dataplane_delta`).

Both sides group the parts by network and by hash into buckets, called *shards*.  A shard's
*checksum* is the sum of its parts' hashes.  The node sends the checksums of its shards.  The leader
returns the *stale* checksums, which match none of the leader's shards, and sends each shard whose
checksum the node did not list.  So neither side needs to know what an earlier leader sent.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.networking.dataplane_delta import DIGESTS, Part, PlaneChange, gone

#: The number of shards of one network.  More would lengthen each request, and fewer would lengthen
#: the answer for each changed part.
SHARDS = 1024
#: A node with more shards than this asks for its whole data plane.
MOST_SHARDS = 100 * SHARDS


class PlaneRequest(Record, frozen=True, kw_only=True):
    """What a node has of its data plane when it subscribes again."""

    session_id: str
    #: the checksums of the node's shards
    shards: Annotated[tuple[int, ...], Meta(max_length=MOST_SHARDS)]


class Shards[T]:
    """Groups the parts of a data plane, or their encodings, into shards."""

    def __init__(self) -> None:
        self._checksums: dict[tuple[str, int], int] = {}
        self._parts: dict[tuple[str, int], list[T]] = {}

    def add(self, place: str, digest: int, part: T) -> None:
        """Add a part, given the id of its network (`place_of`) and its hash (`digest_of`)."""
        key = place, digest % SHARDS
        # `DIGESTS` is the modulus 2**64.
        self._checksums[key] = (self._checksums.get(key, 0) + digest) % DIGESTS
        self._parts.setdefault(key, []).append(part)

    def __iter__(self) -> Iterator[tuple[int, list[T]]]:
        """Iterate over the checksum and the parts of each shard."""
        return zip(self._checksums.values(), self._parts.values(), strict=True)


def with_removals(change: PlaneChange, shards: Mapping[int, Sequence[Part]]) -> PlaneChange:
    """Expand the message's stale checksums into removals, and put these before its other parts.

    `shards` has the node's parts by their shard's checksum.  `gone` builds the removal of a part.
    """
    removals = (gone(part) for checksum in change.stale for part in shards.get(checksum, ()))
    return replace(change, parts=(*removals, *change.parts), stale=())
