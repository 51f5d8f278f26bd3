"""Defines the format of Raft's write-ahead journal, and tells corruption from torn writes.

The journal is a series of files, called *segments*, that hold encrypted batches of records:

    segment = magic | salt | batch | batch | ... | zeros
    batch   = u32 length | u32 crc32 of salt, number and body | u64 number | body
    body    = the records of one group commit, encrypted together

A batch holds all records of one group commit.  It is checked as a whole, because a torn write may
lose only its middle.  Batch numbers rise by one from batch to batch, across segments.  The first
batch of a segment is written atomically, together with the file.

Batch n + 1 is written only after batch n was synced.  So if a damaged batch is followed by an
intact one, in any segment, it had been synced, and parsing raises `CorruptError`.  A damaged batch
with nothing intact after it is a torn write that was never acknowledged, and is truncated.
Corruption of the very last batch cannot be told from a torn write.  So the member soon follows its
last batch with an empty one, after which damage to the real batch is recognized as corruption.
"""

import struct
import zlib

import msgspec

from swarmd.errors import WireError
from swarmd.raft.interface import CorruptError
from swarmd.raft.seal import SALT_BYTES, Sealer

_BATCH_HEADER = struct.Struct("<IIQ")
_MAGIC = b"SWRAFT1\n"
#: The size of a batch's header.
HEAD_BYTES = _BATCH_HEADER.size
#: The offset of a segment's first batch.
FIRST_BATCH = len(_MAGIC) + SALT_BYTES
MAX_BATCH_BYTES = 256 << 20
#: After a torn batch, only this many of the following batch numbers are searched for.
_SEARCHED_BATCH_NUMBERS = 1 << 20


class Segment(msgspec.Struct):
    """The parsed contents of a segment."""

    salt: bytes
    #: the records of each intact batch
    batches: list[bytes]
    #: number of the last intact batch
    number: int
    #: the offset at which the next batch is written
    end: int
    #: whether there is data after `end` that is not a valid batch
    is_torn: bool


def begin_segment(salt: bytes) -> bytes:
    """Return the header of a segment with this salt."""
    return _MAGIC + salt


def frame_batch(sealer: Sealer, salt: bytes, number: int, records: bytes) -> bytes:
    """Encrypt and frame a batch for the segment with this salt."""
    body = sealer.seal(salt, number, records)
    return _BATCH_HEADER.pack(len(body), _checksum(salt, number, body), number) + body


def resealed(data: bytes, sealer: Sealer) -> bytes:
    """Return the segment with its batches re-encrypted, keeping its length and any torn tail."""
    salt = data[len(_MAGIC) : FIRST_BATCH]
    offset = FIRST_BATCH
    out = bytearray(data)
    while (batch := _parse_batch(data, offset, salt)) is not None:
        number, body, end = batch
        out[offset:end] = frame_batch(sealer, salt, number, _unseal(sealer, salt, number, body))
        offset = end
    return bytes(out)


def _checksum(salt: bytes, number: int, body: bytes) -> int:
    """Return a batch's CRC-32, salted so that no command can contain a valid-looking batch."""
    return zlib.crc32(body, zlib.crc32(salt + number.to_bytes(8, "little")))


def parse_segment(data: bytes, sealer: Sealer, after: int | None) -> Segment:
    """Parse the segment that follows batch `after`, which is None for the oldest segment.

    Raises CorruptError if a synced batch is damaged or missing.
    """
    if len(data) < FIRST_BATCH or data[: len(_MAGIC)] != _MAGIC:
        raise CorruptError("journal: not a segment of this version")
    salt = data[len(_MAGIC) : FIRST_BATCH]
    segment = Segment(salt=salt, batches=[], number=0, end=FIRST_BATCH, is_torn=False)
    while (batch := _parse_batch(data, segment.end, salt)) is not None:
        number, body, end = batch
        previous_number = segment.number if segment.batches else after
        # None allows any number: the segments before the oldest one may have been deleted.
        expected_number = previous_number
        if previous_number:  # Batch numbers start at 1.
            expected_number = previous_number + 1
        if expected_number is not None and number != expected_number:
            raise CorruptError(f"journal: batch {expected_number} is missing, {number} is there")
        segment.batches.append(_unseal(sealer, salt, number, body))
        segment.number = number
        segment.end = end
    if not segment.batches:
        raise CorruptError("journal: the first batch of a segment is damaged")
    segment.is_torn = bool(data[segment.end :].strip(b"\0"))
    if segment.is_torn and _has_later_intact_batch(data, segment):
        raise CorruptError(f"journal: batch {segment.number + 1} is damaged, a later one is intact")
    return segment


def _unseal(sealer: Sealer, salt: bytes, number: int, body: bytes) -> bytes:
    """Decrypt a batch's body.  Raises CorruptError."""
    try:
        return sealer.unseal(salt, number, body)
    except WireError as error:
        raise CorruptError(f"journal: batch {number} cannot be decrypted with this key") from error


def _parse_batch(data: bytes, offset: int, salt: bytes) -> tuple[int, bytes, int] | None:
    """Return (number, sealed body, end offset) of the batch at `offset`; None if not intact."""
    if offset + HEAD_BYTES > len(data):
        return None
    length, checksum, number = _BATCH_HEADER.unpack_from(data, offset)
    end = offset + HEAD_BYTES + length
    if number == 0 or length > MAX_BATCH_BYTES or end > len(data):
        return None
    body = data[offset + HEAD_BYTES : end]
    return (number, body, end) if _checksum(salt, number, body) == checksum else None


def _has_later_intact_batch(data: bytes, segment: Segment) -> bool:
    """Search for an intact batch after a torn one, at every offset: lengths may be damaged."""
    lowest_number = segment.number + 1
    highest_number = segment.number + _SEARCHED_BATCH_NUMBERS
    for offset in range(segment.end + 1, len(data.rstrip(b"\0"))):
        # In a batch's header, the number follows 4 bytes of length and 4 of checksum.
        number = int.from_bytes(data[offset + 8 : offset + HEAD_BYTES], "little")
        if (
            lowest_number <= number <= highest_number
            and _parse_batch(data, offset, segment.salt) is not None
        ):
            return True
    return False
