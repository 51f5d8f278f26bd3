"""Keys that can be destroyed: parts of commands and snapshots that are kept apart on the disk.

Log entries stay on disk until their segment is deleted, and longer in copies.  So a proposer
encrypts data that must vanish sooner with a key of its own, and only the key is stored separately.
The journal and the snapshots have zeros in its place; `raft/keys-*` has the key until it is
destroyed.  A command or slice with keys begins with them:

    MARK | u16 count | (u8 length | name | key of 32 bytes)* | body

No body begins with MARK, which msgpack never writes.  On the way to other members the keys are in
their place, so that who has an entry has its keys.  All calls of `KeyFile` block: make them inside
`Disk.run`.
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
_SHARD = re.compile(f"{_PREFIX}[0-9a-f]{{2}}")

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
    found, end = _found(data, 0)
    return {name: data[at : at + KEY_BYTES] for name, at in found}, data[end:]


def taken_out(data: bytes, start: int = 0) -> tuple[Keys, bytes]:
    """The keys that begin at `start`, and the data with zeros in their place."""
    if data[start : start + 1] != MARK:
        return {}, data
    rest, keys = bytearray(data), {}
    for name, at in _found(data, start)[0]:
        keys[name] = data[at : at + KEY_BYTES]
        rest[at : at + KEY_BYTES] = NO_KEY
    return keys, bytes(rest)


def put_back(data: bytes, keys: Keys, start: int = 0) -> bytes:
    """Undo `taken_out`; keys missing from `keys` stay zero."""
    if data[start : start + 1] != MARK:
        return data
    whole = bytearray(data)
    for name, at in _found(data, start)[0]:
        whole[at : at + KEY_BYTES] = keys.get(name, NO_KEY)
    return bytes(whole)


def _found(data: bytes, start: int) -> tuple[list[tuple[str, int]], int]:
    """Each name with the place of its key, and where the body begins.  Raises WireError."""
    try:
        (count,) = _COUNT.unpack_from(data, start + 1)
        at, found = start + 1 + _COUNT.size, []
        for _ in range(count):
            length = data[at]
            name = data[at + 1 : at + 1 + length].decode()
            at += 1 + length + KEY_BYTES
            found.append((name, at - KEY_BYTES))
    except (struct.error, IndexError, UnicodeDecodeError) as error:
        raise WireError(f"keys of a command: {error}") from error
    if at > len(data):
        raise WireError("keys of a command: cut off")
    return found, at


class KeyFile:
    """The keys of one member, in files by the first byte of their names' digests."""

    def __init__(self, disk: Disk, sealer: Sealer) -> None:
        self._disk, self._sealer = disk, sealer
        self._keys: dict[str, bytes] = {}

    @property
    def keys(self) -> Keys:
        """The stored keys, by name."""
        return self._keys

    def open(self) -> None:
        """Load the key files.  Raises CorruptError, OSError."""
        for name in self._disk.list(_PREFIX):
            if not _SHARD.fullmatch(name):
                continue  # a copy that somebody left: its keys may have been destroyed since
            data = self._disk.read(name) or b""
            try:
                body = self._sealer.unseal(data[:SALT_BYTES], 0, data[SALT_BYTES:])
                self._keys.update(parted(body)[0])
            except WireError as error:
                raise CorruptError(f"{name}: {error}") from error

    def reseal(self, sealer: Sealer) -> None:
        """Encrypt existing and future key files with `sealer`.  May be retried after OSError."""
        self._sealer = sealer
        self._write(dict(self._keys), self._keys)

    def keep(self, keys: Keys) -> None:
        """Store keys durably.  Raises OSError, after which it may be tried again."""
        new = {n: key for n, key in keys.items() if key != NO_KEY and self._keys.get(n) != key}
        self._write({**self._keys, **new}, new)

    def retain(self, names: Collection[str]) -> None:
        """Destroy all keys but these.  Raises OSError, after which it may be tried again."""
        kept = {name: key for name, key in self._keys.items() if name in names}
        self._write(kept, self._keys.keys() - kept.keys())

    def _write(self, keys: dict[str, bytes], changed: Iterable[str]) -> None:
        content: dict[str, dict[str, bytes]] = {_shard(name): {} for name in sorted(changed)}
        if not content:
            return
        for name, key in keys.items():
            if (shard := _shard(name)) in content:
                content[shard][name] = key
        for shard, held in content.items():
            if held:
                body = with_keys(held, b"")
                # The same salt only for the same content: so a nonce is used for one text alone.
                salt = hashlib.sha256(body).digest()[:SALT_BYTES]
                self._disk.write(shard, salt + self._sealer.seal(salt, 0, body))
            else:
                self._disk.delete(shard)
        self._keys = keys


def _shard(name: str) -> str:
    return f"{_PREFIX}{hashlib.sha256(name.encode()).hexdigest()[:2]}"


def names_in(commands: Iterable[bytes], start: int = 0) -> Iterator[str]:
    """The names of all keys contained in the commands."""
    for command in commands:
        if command[start : start + 1] == MARK:
            yield from (name for name, _ in _found(command, start)[0])
