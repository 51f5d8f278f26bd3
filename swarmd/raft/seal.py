"""Encrypts (*seals*) Raft's files, each with a key derived from the data key and the file's salt.

Each batch or record number is used once per file, so it can serve as the nonce.  After a torn
write, the journal uses the torn batch's number again.  So it first starts a new file, with a new
salt.
"""

import hashlib
import hmac
from typing import Protocol

from swarmd.errors import WireError
from swarmd.ports import Crypto

SALT_BYTES = 16
#: The cache of derived keys is cleared when it holds more than this many.
_MAX_CACHED_KEYS = 4


class Sealer(Protocol):
    """Encrypts the journal and the snapshots on disk."""

    def seal(self, salt: bytes, number: int, data: bytes) -> bytes:
        """Encrypt `data`; never reuse (salt, number) for other data.  Called off the loop."""
        ...

    def unseal(self, salt: bytes, number: int, data: bytes) -> bytes:
        """Decrypt `data`.  Raises WireError if key, salt, number or data is wrong."""
        ...


class KeySealer:
    """AES-256-GCM through the Crypto port, under keys derived by HKDF (RFC 5869) with SHA-256.

    It also decrypts with the former key, while files are being rewritten (`Storage.reseal`).
    """

    def __init__(self, crypto: Crypto, key: bytes, former_key: bytes = b"") -> None:
        self._crypto = crypto
        self._key = key
        self._former_key = former_key
        #: derived keys by (key, salt); few are needed, for the last segment and the snapshot
        self._derived: dict[tuple[bytes, bytes], bytes] = {}

    def seal(self, salt: bytes, number: int, data: bytes) -> bytes:
        """Encrypt `data` with the current key; see `Sealer`."""
        return self._crypto.seal(
            self._derive_key(self._key, salt), number.to_bytes(12, "little"), data
        )

    def unseal(self, salt: bytes, number: int, data: bytes) -> bytes:
        """Decrypt `data` with the current key, or else the former one; see `Sealer`."""
        nonce = number.to_bytes(12, "little")
        try:
            return self._crypto.unseal(self._derive_key(self._key, salt), nonce, data)
        except WireError:
            if not self._former_key:
                raise
            return self._crypto.unseal(self._derive_key(self._former_key, salt), nonce, data)

    def _derive_key(self, key: bytes, salt: bytes) -> bytes:
        derived = self._derived.get((key, salt))
        if derived is None:
            if len(self._derived) > _MAX_CACHED_KEYS:
                self._derived.clear()
            extracted = hmac.digest(salt, key, hashlib.sha256)
            derived = hmac.digest(extracted, b"swarmd raft file\x01", hashlib.sha256)
            self._derived[key, salt] = derived
        return derived
