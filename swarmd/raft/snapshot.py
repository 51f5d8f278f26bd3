"""Encodes and decodes a snapshot as bytes.

The encoded snapshot is called an *image*.  It consists of a *head*, which is its metadata, and the
*slices*, which are the pieces in which the state machine has serialized its state:

    image = part* ;  part = u32 length | bytes ;  the first part is the head

Members send each other the image, and identify it by its SHA-256.  On disk its parts are encrypted
one by one (`snapshotfile.py`).  The head carries the last two entries, because pysyncobj's log
never holds fewer (defect D16 in `tests/unit/raft`).  It also carries the configuration as of the
last entry, which is the one that belongs to the state (D12).
"""

import struct
from collections.abc import Callable, Iterable, Iterator

import msgspec

from swarmd.errors import WireError
from swarmd.raft.keys import Keys, put_back, taken_out
from swarmd.raft.membership import Configuration, Entry
from swarmd.raft.records import keys_of, with_keys_of, without_keys

_LENGTH = struct.Struct("<I")
FORMAT = 1


class Head(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot's metadata: format, last two entries and configuration."""

    format: int
    #: the entry before `last`
    previous: Entry
    #: the last entry that the state includes
    last: Entry
    #: the configuration as of `last`
    configuration: Configuration

    @property
    def index(self) -> int:
        """The index of the snapshot's last entry."""
        return self.last[1]

    @property
    def term(self) -> int:
        """The term of the snapshot's last entry."""
        return self.last[2]


_decode_head = msgspec.msgpack.Decoder(Head).decode


def encode_head(head: Head) -> bytes:
    """Encode the head as the first part of an image."""
    return msgspec.msgpack.encode(head)


def decode_head(part: bytes) -> Head:
    """Decode a head.  Raises WireError if it is malformed or of a newer format."""
    try:
        head = _decode_head(part)
    except (msgspec.MsgspecError, ValueError) as error:  # ValueError: text that is not UTF-8
        raise WireError(f"snapshot head: {error}") from error
    if head.format != FORMAT:
        raise WireError(f"snapshot of format {head.format}: written by a newer version?")
    _, previous_index, _ = head.previous
    if previous_index + 1 != head.index or previous_index < 1:
        raise WireError("snapshot head: its two entries are not consecutive")
    return head


def _map_entries(head: Head, transform: Callable[[Entry], Entry]) -> Head:
    """Return the head with `transform` applied to both of its entries."""
    return msgspec.structs.replace(
        head, previous=transform(head.previous), last=transform(head.last)
    )


def bare_head(head: Head) -> Head:
    """Return the head without its entries' keys, as it is stored on disk."""
    return _map_entries(head, without_keys)


def keys_in(image: bytes) -> Keys:
    """Return all keys contained in an image."""
    parts = split(image)
    head = decode_head(next(parts))
    keys: dict[str, bytes] = {}
    for entry in (head.previous, head.last):
        keys.update(keys_of(entry))
    for part in parts:
        slice_keys, _ = taken_out(part)
        keys.update(slice_keys)
    return keys


def filled(image: bytes, keys: Keys) -> bytes:
    """Return an image from the disk, with the keys that still exist put back."""
    parts = split(image)
    head = _map_entries(decode_head(next(parts)), lambda entry: with_keys_of(keys, entry))
    return join((encode_head(head), *(put_back(part, keys) for part in parts)))


def join(parts: Iterable[bytes]) -> bytes:
    """Join parts into an image."""
    return b"".join(piece for part in parts for piece in (_LENGTH.pack(len(part)), part))


def split(image: bytes) -> Iterator[bytes]:
    """Yield the parts of an image.  Raises WireError at a truncated one."""
    offset = 0
    while offset < len(image):
        if len(image) - offset < _LENGTH.size:
            raise WireError("snapshot: half a part")
        (length,) = _LENGTH.unpack_from(image, offset)
        offset += _LENGTH.size
        if len(image) - offset < length:
            raise WireError("snapshot: a part is longer than the image")
        yield image[offset : offset + length]
        offset += length


def slices(image: bytes) -> Iterator[bytes]:
    """Yield the parts after the head, which the state machine installs."""
    parts = split(image)
    next(parts)
    yield from parts


def head_of(image: bytes) -> Head:
    """Return an image's head, after checking that no part is truncated.  Raises WireError."""
    parts = split(image)
    first = next(parts, None)
    if first is None:
        raise WireError("snapshot: empty")
    head = decode_head(first)
    for _ in parts:  # `split` raises when it reaches a truncated part
        pass
    return head
