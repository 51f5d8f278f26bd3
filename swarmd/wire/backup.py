"""The backup format: the managers' state in one passphrase-encrypted file.

    file = magic | u16 version | salt | u64 length | sealed state | sha256 of all before

The state is encrypted (*sealed*) with AES-256-GCM, under a key that scrypt derives from the
passphrase and the salt.  Everything before the state is authenticated as well.  The salt is new for
each file, so a key seals only one text.  The digest tells a damaged file from a wrong passphrase.
It reveals nothing, because it is computed from the sealed state.
"""

import hashlib
import struct

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from swarmd.errors import InvalidArgumentError
from swarmd.wire.backup_state import State

__all__ = ["SALT_BYTES", "VERSION", "State", "check", "seal", "unseal"]

VERSION = 1
SALT_BYTES = 16

_MAGIC = b"SWARMDBK"
_HEAD = struct.Struct(f"<8sH{SALT_BYTES}sQ")
_DIGEST_BYTES = hashlib.sha256().digest_size
_NONCE = bytes(12)


def seal(state: bytes, passphrase: str, salt: bytes) -> bytes:
    """Encrypt the state with the passphrase and return the backup file's content."""
    tag_bytes = 16
    head = _HEAD.pack(_MAGIC, VERSION, salt, len(state) + tag_bytes)
    sealed = head + AESGCM(_key(passphrase, salt)).encrypt(_NONCE, state, head)
    return sealed + hashlib.sha256(sealed).digest()


def unseal(data: bytes, passphrase: str) -> bytes:
    """Decrypt a backup file.  Raises InvalidArgumentError with a sentence about what is wrong."""
    salt, end = _verify(data)
    head = data[: _HEAD.size]
    sealed_state = data[_HEAD.size : end]
    try:
        return AESGCM(_key(passphrase, salt)).decrypt(_NONCE, sealed_state, head)
    except InvalidTag:
        raise InvalidArgumentError("wrong passphrase for this backup") from None


def check(data: bytes) -> None:
    """Check a file's integrity, which needs no passphrase.  Raises as `unseal`."""
    _verify(data)


def _verify(data: bytes) -> tuple[bytes, int]:
    """Verify the file, and return its salt and the offset at which the sealed state ends."""
    # A file that ends within the magic number counts as a backup that is cut off.
    start = data[: len(_MAGIC)]
    if not start or not _MAGIC.startswith(start):
        raise InvalidArgumentError("this file is not a swarm backup")
    if len(data) < _HEAD.size:
        raise InvalidArgumentError(f"this backup is cut off after {len(data)} bytes")
    _, version, salt, length = _HEAD.unpack_from(data)
    if version > VERSION:
        raise InvalidArgumentError(
            f"this backup was written by a newer swarmd (format {version}, this one knows {VERSION}): "
            "restore it with that version or a later one"
        )
    end = _HEAD.size + length
    if len(data) < end + _DIGEST_BYTES:
        raise InvalidArgumentError(
            f"this backup is cut off: {len(data)} of {end + _DIGEST_BYTES} bytes are there"
        )
    if hashlib.sha256(data[:end]).digest() != data[end:]:
        raise InvalidArgumentError("this backup is damaged: its checksum does not match")
    return salt, end


def _key(passphrase: str, salt: bytes) -> bytes:
    """Derive the key.  Each guess of the passphrase costs 128 MiB and some tenths of a second."""
    return Scrypt(salt=salt, length=32, n=1 << 17, r=8, p=1).derive(passphrase.encode())
