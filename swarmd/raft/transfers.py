"""Transfers snapshots from a leader to its followers, in place of pysyncobj's `Serializer`.

A serialized snapshot is called an *image*, and its metadata is its *head*.  An image is sent in
*pieces*.  Every piece names its snapshot and its offset, so pieces of different snapshots are never
combined, and nothing is installed before its digest has been checked.  The image is read from disk
only while a peer needs it (`wants_image`).  Until it is loaded, the peer gets empty heartbeats.

A received snapshot is `unsaved` until the member has written it to disk.  The member writes the
snapshot before the journal's next batch, because a log that starts after a snapshot must never be
on disk without that snapshot.
"""
# pysyncobj's names.
# ruff: noqa: N802

import hashlib
from collections.abc import Callable
from typing import Any, Protocol

from swarmd.errors import WireError
from swarmd.raft.interface import RaftConfig, RaftID
from swarmd.raft.messages import Piece
from swarmd.raft.snapshot import Head, head_of


class _Node(Protocol):
    @property
    def id(self) -> RaftID: ...


class _Outgoing:
    """The progress of sending one image to one peer."""

    def __init__(self, header: Piece, image: bytes) -> None:
        self.header = header
        self.image = image
        self.offset = 0


class _Incoming:
    """The pieces of an image that have arrived so far."""

    def __init__(self, header: Piece) -> None:
        self.header = header
        self.data = bytearray()
        self.digest = hashlib.sha256()


class Transfers:
    """Tracks the newest snapshot, and its outgoing and incoming transfers."""

    def __init__(
        self, config: RaftConfig, head: Head | None, may_send: Callable[[RaftID], bool]
    ) -> None:
        self._config = config
        #: asks the guard whether a peer may be sent a piece now
        self._may_send = may_send
        #: the head of the newest snapshot, whether on disk or unsaved
        self.head = head
        #: whether a peer waits for the image, which the caller must provide with `load`
        self.wants_image = False
        #: an image that was received and installed, but is not on disk yet
        self.unsaved: bytes | None = None
        self._image: bytes | None = None
        #: a piece without data, which has the index, term, size and digest of `_image`
        self._header: Piece | None = None
        self._outgoing: dict[RaftID, _Outgoing] = {}
        self._incoming: _Incoming | None = None

    @property
    def index(self) -> int:
        """The index of the newest snapshot; 0 if there is none."""
        return self.head.index if self.head else 0

    @property
    def is_sending(self) -> bool:
        """Whether a peer still needs the image.  If not, `unload` frees its memory."""
        return bool(self._outgoing) or self.wants_image

    def load(self, image: bytes, digest: bytes) -> None:
        """Provide the newest snapshot's image and SHA-256; ignored if a newer one exists by now."""
        head = head_of(image)
        if self.head is None or head.index != self.head.index:
            return
        self._image = image
        self.wants_image = False
        self._header = Piece(head.index, head.term, len(image), digest, 0, b"")

    def unload(self) -> None:
        """Forget the image; the next peer that needs it asks for it again."""
        self._image = None

    def took(self, head: Head) -> None:
        """Record that a locally taken snapshot is on disk, and is now the newest."""
        self.head = head
        self._image = None
        self.unsaved = None  # a received snapshot is older than this one

    def saved(self) -> None:
        """Note that the received snapshot is on disk."""
        self.unsaved = None

    def take_unsaved(self) -> bytes | None:
        """Return the received image, if any, to write before the journal; call `saved` afterwards."""
        return self.unsaved

    # ---- sending --------------------------------------------------------------------------------

    def getTransmissionData(self, node: _Node) -> tuple[Piece, bool, bool] | None:
        """Return a peer's next (piece, is first, is last).

        On None, pysyncobj sends an empty heartbeat and asks again later.
        """
        transfer = self._outgoing.get(node.id)
        if transfer is None:
            transfer = self._start_transfer()
        if transfer is None or not self._may_send(node.id):
            return None
        header = transfer.header
        offset = transfer.offset
        data = transfer.image[offset : offset + self._config.piece_bytes]
        transfer.offset += len(data)
        is_last = transfer.offset == len(transfer.image)
        if is_last:
            self._outgoing.pop(node.id, None)
        else:
            # The transfer continues with this image even if a newer snapshot is taken.
            self._outgoing[node.id] = transfer
        piece = Piece(header.index, header.term, header.size_bytes, header.sha256, offset, data)
        return piece, offset == 0, is_last

    def _start_transfer(self) -> _Outgoing | None:
        """Return a new transfer; if the image is not loaded, request it and return None."""
        if self._image is None or self._header is None:
            self.wants_image = self.head is not None
            return None
        return _Outgoing(self._header, self._image)

    def cancelTransmisstion(self, node: _Node) -> None:
        """Call `cancel`; the misspelled name is pysyncobj's."""
        self.cancel(node.id)

    def cancel(self, member: RaftID) -> None:
        """Stop the transfer to a peer that disconnected or no longer needs the snapshot."""
        self._outgoing.pop(member, None)

    def cancel_all(self) -> None:
        """Stop all outgoing transfers; called when a leadership begins."""
        self._outgoing.clear()

    # ---- receiving ------------------------------------------------------------------------------

    def setTransmissionData(self, transmission: Any) -> bool:
        """Accept a received piece, and return whether it completed a valid snapshot.

        That snapshot is then in `head` and `unsaved`.
        """
        piece: Piece = transmission
        header = Piece(piece.index, piece.term, piece.size_bytes, piece.sha256, 0, b"")
        if piece.offset == 0 and piece.size_bytes <= self._config.max_snapshot_bytes:
            self._incoming = _Incoming(header)
        incoming = self._incoming
        if incoming is None or incoming.header != header or len(incoming.data) != piece.offset:
            return False  # out of order, or of another snapshot: the sender will start over
        if len(incoming.data) + len(piece.data) > header.size_bytes:
            self._incoming = None
            return False
        incoming.data += piece.data
        incoming.digest.update(piece.data)
        if len(incoming.data) < header.size_bytes:
            return False
        self._incoming = None
        return self._verify_and_accept(incoming)

    def _verify_and_accept(self, incoming: _Incoming) -> bool:
        """Make a fully received image the newest snapshot; return False if it is invalid."""
        if incoming.digest.digest() != incoming.header.sha256:
            return False
        image = bytes(incoming.data)
        try:
            head = head_of(image)
        except WireError:
            return False
        if (head.index, head.term) != (incoming.header.index, incoming.header.term):
            return False
        self.head = head
        self._image = None
        self.unsaved = image
        return True
