"""Stores the encryption keys of commands and snapshots apart from them, so they can be destroyed.

Log entries stay on disk until their journal file is deleted, and longer in copies of the disk.  If
some data must vanish sooner, the proposer encrypts that data with a separate key, and puts the key
into the command.  The key is then written to `raft/keys-*`, while the journal and the snapshots get
zeros in its place.  Deleting the key from that file makes the data unreadable.  A command, or a
slice (one piece) of a snapshot, that has keys begins with them:

    MARK | u16 count | (u8 length | name | key of 32 bytes)* | body

No body begins with MARK, which msgpack never writes.  Entries are sent to other members with their
keys, so every member that has an entry has its keys.  All calls of `KeyFile` block: make them
inside `Disk.run`.
"""

import hashlib
import re
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping

from swarmd.errors import WireError
from swarmd.ports import Disk
from swarmd.raft.interface import CorruptError
from swarmd.raft.seal import SALT_BYTES, Sealer

MARK = b"\xc1"
KEY_BYTES = 32
#: Placeholder for a key that is stored separately, or was destroyed.
NO_KEY = bytes(KEY_BYTES)

_COUNT = struct.Struct("<H")
_PREFIX = "raft/keys-"
_SHARD_PATTERN = re.compile(f"{_PREFIX}[0-9a-f]{{2}}")

Keys = Mapping[str, bytes]
NO_KEYS: Keys = {}


def with_keys(keys: Keys, body: bytes) -> bytes:
    """Prefix a command or slice with `keys`."""
    if not keys:
        return body
    parts = [MARK, _COUNT.pack(len(keys))]
    for name, key in keys.items():
        assert len(key) == KEY_BYTES, name
        encoded = name.encode()
        parts += (bytes((len(encoded),)), encoded, key)
    return b"".join((*parts, body))


def parted(data: bytes) -> tuple[Keys, bytes]:
    """Split a command or slice into its keys and its body.  Raises WireError."""
    if data[:1] != MARK:
        return {}, data
    offsets, end = _locate_keys(data, 0)
    return {name: data[offset : offset + KEY_BYTES] for name, offset in offsets}, data[end:]


def taken_out(data: bytes, start: int = 0) -> tuple[Keys, bytes]:
    """Extract the keys at offset `start`; return them, and the data with the keys zeroed."""
    if data[start : start + 1] != MARK:
        return {}, data
    stripped = bytearray(data)
    keys = {}
    offsets, _ = _locate_keys(data, start)
    for name, offset in offsets:
        keys[name] = data[offset : offset + KEY_BYTES]
        stripped[offset : offset + KEY_BYTES] = NO_KEY
    return keys, bytes(stripped)


def put_back(data: bytes, keys: Keys, start: int = 0) -> bytes:
    """Restore the keys that `taken_out` zeroed; those missing from `keys` stay zero."""
    if data[start : start + 1] != MARK:
        return data
    restored = bytearray(data)
    offsets, _ = _locate_keys(data, start)
    for name, offset in offsets:
        restored[offset : offset + KEY_BYTES] = keys.get(name, NO_KEY)
    return bytes(restored)


def _locate_keys(data: bytes, start: int) -> tuple[list[tuple[str, int]], int]:
    """Return each key's name and offset, and the offset of the body.  Raises WireError."""
    try:
        (count,) = _COUNT.unpack_from(data, start + 1)
        offset = start + 1 + _COUNT.size
        offsets = []
        for _ in range(count):
            length = data[offset]
            name = data[offset + 1 : offset + 1 + length].decode()
            offset += 1 + length + KEY_BYTES
            offsets.append((name, offset - KEY_BYTES))
    except (struct.error, IndexError, UnicodeDecodeError) as error:
        raise WireError(f"keys of a command: {error}") from error
    if offset > len(data):
        raise WireError("keys of a command: cut off")
    return offsets, offset


class KeyFile:
    """Stores a member's keys, sharded into files by the first byte of each name's digest."""

    def __init__(self, disk: Disk, sealer: Sealer) -> None:
        self._disk = disk
        self._sealer = sealer
        self._keys: dict[str, bytes] = {}

    @property
    def keys(self) -> Keys:
        """The stored keys, by name."""
        return self._keys

    def open(self) -> None:
        """Load the key files.  Raises CorruptError, OSError."""
        for name in self._disk.list(_PREFIX):
            if not _SHARD_PATTERN.fullmatch(name):
                continue  # a stray copy, whose keys may have been destroyed since
            data = self._disk.read(name) or b""
            try:
                body = self._sealer.unseal(data[:SALT_BYTES], 0, data[SALT_BYTES:])
                keys, _ = parted(body)
                self._keys.update(keys)
            except WireError as error:
                raise CorruptError(f"{name}: {error}") from error

    def reseal(self, sealer: Sealer) -> None:
        """Encrypt existing and future key files with `sealer`.  May be retried after OSError."""
        self._sealer = sealer
        self._write_shards(dict(self._keys), self._keys)

    def keep(self, keys: Keys) -> None:
        """Store keys durably.  Raises OSError, after which the call may be repeated."""
        if not keys:
            return
        new_keys = {
            name: key for name, key in keys.items() if key != NO_KEY and self._keys.get(name) != key
        }
        self._write_shards({**self._keys, **new_keys}, new_keys)

    def retain(self, names: Collection[str]) -> None:
        """Destroy all keys except `names`.

        Raises OSError, after which the call may be repeated.
        """
        retained_keys = {name: key for name, key in self._keys.items() if name in names}
        self._write_shards(retained_keys, self._keys.keys() - retained_keys.keys())

    def _write_shards(self, keys: dict[str, bytes], changed: Iterable[str]) -> None:
        """Make `keys` the stored keys, rewriting only the files with a `changed` name."""
        shards: dict[str, dict[str, bytes]] = {_shard_file(name): {} for name in sorted(changed)}
        if not shards:
            return
        for name, key in keys.items():
            if (shard := _shard_file(name)) in shards:
                shards[shard][name] = key
        for shard, shard_keys in shards.items():
            if shard_keys:
                body = with_keys(shard_keys, b"")
                # Derive the salt from the content, so that no nonce encrypts two plaintexts.
                salt = hashlib.sha256(body).digest()[:SALT_BYTES]
                self._disk.write(shard, salt + self._sealer.seal(salt, 0, body))
            else:
                self._disk.delete(shard)
        self._keys = keys


def _shard_file(name: str) -> str:
    return f"{_PREFIX}{hashlib.sha256(name.encode()).hexdigest()[:2]}"


def names_in(commands: Iterable[bytes], start: int = 0) -> Iterator[str]:
    """Yield the names of all keys contained in the commands."""
    for command in commands:
        if command[start : start + 1] == MARK:
            offsets, _ = _locate_keys(command, start)
            yield from (name for name, _ in offsets)
