"""Reads and writes the file `raft/snapshot`, which is replaced atomically and encrypted in parts.

A snapshot's *image* is its serialized form: a *head* with metadata, and *slices* of the state (see
`snapshot`).  To *seal* is to encrypt and authenticate.  The file has this format:

    file   = magic | salt | record* ;  record = u32 length | u32 crc32 | sealed body
    body   = u8 kind | payload ;  HEAD, then SLICEs, then END with the image's SHA-256

A record's position is its nonce, so no record can be omitted or moved, and a file without END is
damaged.  A member needs only the newest snapshot, since the log before it is gone.  The operator
may choose to keep older ones, as `raft/snapshot.<index>`.  All calls block: make them inside
`Disk.run`.
"""

import hashlib
import struct
import zlib
from collections.abc import Iterable, Iterator

import msgspec

from swarmd.errors import WireError
from swarmd.ports import Disk, DiskFile
from swarmd.raft.interface import CorruptError
from swarmd.raft.keys import NO_KEYS, Keys, taken_out
from swarmd.raft.seal import SALT_BYTES, Sealer
from swarmd.raft.snapshot import (
    Head,
    bare_head,
    decode_head,
    encode_head,
    filled,
    head_of,
    join,
    split,
)

NAME = "raft/snapshot"
_MAGIC = b"SWSNAP1\n"
_RECORD = struct.Struct("<II")
_HEAD = b"\x01"
_SLICE = b"\x02"
_END = b"\x03"
#: A snapshot is synced after this many bytes, so that it never delays the journal's syncs long.
_SYNC_BYTES = 4 << 20


class Stored(msgspec.Struct, frozen=True):
    """A snapshot that was read and checked."""

    head: Head
    image: bytes
    sha256: bytes


class SnapshotWriter:
    """Writes one snapshot, with its keys zeroed (see `keys.py`).

    Call `begin`, then `add` for the parts, then `finish` or `abort`.  Every call may raise OSError,
    after which only `abort` is valid.
    """

    def __init__(self, disk: Disk, sealer: Sealer, salt: bytes, *, name: str) -> None:
        self._disk = disk
        self.sealer = sealer
        self._salt = salt
        #: the file's name until `finish` renames it
        self._temp_name = f"{NAME}.{name}"
        self._file: DiskFile | None = None
        self._digest = hashlib.sha256()
        self._record_count = 0
        self._end = 0
        self._unsynced = 0

    def begin(self, head: Head) -> None:
        """Create the file, replacing a half-written one, and write the head."""
        self._disk.delete(self._temp_name)
        self._file = self._disk.open(self._temp_name)
        self._write_bytes(_MAGIC + self._salt)
        self._write_part(_HEAD, encode_head(bare_head(head)))

    def add(self, parts: Iterable[bytes]) -> None:
        """Append slices of the state."""
        for part in parts:
            _, stripped = taken_out(part)
            self._write_part(_SLICE, stripped)

    def set_aside(self, index: int, keep: int) -> None:
        """Archive the current snapshot under `index`, and delete all but the newest `keep` archives.

        Call this before `finish`.
        """
        if keep and (current := self._disk.read(NAME)) is not None:
            self._disk.write(f"{NAME}.{index:020}", current)
        archives = [name for name in names(self._disk) if name != NAME]
        for name in archives[: max(0, len(archives) - keep)]:
            self._disk.delete(name)

    def finish(self) -> None:
        """Sync the file and rename it over the previous snapshot."""
        assert self._file is not None
        self._write_record(_END, self._digest.digest())
        self._file.sync()
        self._file.close()
        self._disk.rename(self._temp_name, NAME)

    def abort(self) -> None:
        """Close and delete the unfinished file."""
        if self._file is not None:
            self._file.close()
        self._disk.delete(self._temp_name)

    def _write_part(self, kind: bytes, part: bytes) -> None:
        """Write a part of the image as a record, and add it to the digest."""
        self._digest.update(join((part,)))
        self._write_record(kind, part)

    def _write_record(self, kind: bytes, payload: bytes) -> None:
        """Encrypt, frame and append one record."""
        body = self.sealer.seal(self._salt, self._record_count, kind + payload)
        self._record_count += 1
        self._write_bytes(_RECORD.pack(len(body), zlib.crc32(body)) + body)

    def _write_bytes(self, data: bytes) -> None:
        assert self._file is not None
        self._file.pwrite(data, self._end)
        self._end += len(data)
        self._unsynced += len(data)
        if self._unsynced >= _SYNC_BYTES:
            self._file.sync()
            self._unsynced = 0


def write_image(disk: Disk, sealer: Sealer, salt: bytes, image: bytes) -> None:
    """Store a received snapshot.  Raises OSError."""
    parts = split(image)
    writer = SnapshotWriter(disk, sealer, salt, name="received")
    writer.begin(decode_head(next(parts)))
    writer.add(parts)
    writer.finish()


def reseal(disk: Disk, sealer: Sealer, name: str) -> None:
    """Rewrite a snapshot with the current key.  Raises WireError, OSError."""
    data = disk.read(name)
    if data is None:
        return  # the archive was pruned meanwhile
    salt = data[len(_MAGIC) : len(_MAGIC) + SALT_BYTES]
    parts = [_MAGIC, salt]
    for number, body in enumerate(_decrypt_records(data, sealer)):
        sealed = sealer.seal(salt, number, body)
        parts += (_RECORD.pack(len(sealed), zlib.crc32(sealed)), sealed)
    disk.write(name, b"".join(parts))


def names(disk: Disk) -> list[str]:
    """Return the file names of complete snapshots: the newest, then the archived ones."""
    archives = [name for name in disk.list(f"{NAME}.") if name[len(NAME) + 1 :].isdecimal()]
    return [name for name in disk.list(NAME) if name == NAME] + archives


def clear(disk: Disk) -> None:
    """Delete half-written snapshots.

    They are never re-encrypted, so they may be readable with an old key that was once stored on
    the disk unencrypted.
    """
    complete = names(disk)
    for name in disk.list(NAME):
        if name not in complete:
            disk.delete(name)


def read_snapshot(disk: Disk, sealer: Sealer, keys: Keys = NO_KEYS) -> Stored | None:
    """Return the newest snapshot, or None if there is none.  Raises CorruptError, OSError."""
    data = disk.read(NAME)
    if data is None:
        return None
    try:
        return _restore_keys(_parse(data, sealer), keys)
    except WireError as error:
        raise CorruptError(f"{NAME}: the raft snapshot is damaged: {error}") from error


def _restore_keys(stored: Stored, keys: Keys) -> Stored:
    image = filled(stored.image, keys)
    if image == stored.image:
        return stored
    return Stored(head_of(image), image, hashlib.sha256(image).digest())


def _parse(data: bytes, sealer: Sealer) -> Stored:
    """Decrypt a snapshot file and verify its digest.  Raises CorruptError, WireError."""
    if len(data) < len(_MAGIC) + SALT_BYTES or data[: len(_MAGIC)] != _MAGIC:
        raise CorruptError(f"{NAME}: not a raft snapshot of this version")
    bodies = list(_decrypt_records(data, sealer))
    if len(bodies) < 2 or bodies[0][:1] != _HEAD or bodies[-1][:1] != _END:
        raise WireError("its beginning or end is missing")
    head_body, *slice_bodies, end_body = bodies
    if any(body[:1] != _SLICE for body in slice_bodies):
        raise WireError("it has a part of an unknown kind")
    # The first byte of each body is its kind, and the rest is its payload.
    image = join(body[1:] for body in (head_body, *slice_bodies))
    digest = hashlib.sha256(image).digest()
    if digest != end_body[1:]:
        raise WireError("its digest does not match")
    return Stored(decode_head(head_body[1:]), image, digest)


def _decrypt_records(data: bytes, sealer: Sealer) -> Iterator[bytes]:
    offset = len(_MAGIC) + SALT_BYTES
    count = 0
    salt = data[len(_MAGIC) : offset]
    while offset < len(data):
        if len(data) - offset < _RECORD.size:
            raise WireError("half a record")
        length, checksum = _RECORD.unpack_from(data, offset)
        offset += _RECORD.size
        body = data[offset : offset + length]
        if len(body) != length or zlib.crc32(body) != checksum:
            raise WireError(f"record {count}")
        yield sealer.unseal(salt, count, body)
        offset += length
        count += 1
