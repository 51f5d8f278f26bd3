"""A cluster's gossip keys: up to three, so that nodes need not rotate at the same moment.

All keys are accepted for decryption, but only one is used to encrypt.  A new key is first
distributed, later used to encrypt, and finally dropped.  This follows memberlist's keyring and
swarmkit's keymanager, which rotates every 12 hours.
"""

import hashlib
from collections.abc import Mapping, Sequence

import msgspec

from swarmd.lib.redact import redacted

KEY_BYTES = 32
KEY_ID_BYTES = 4
MOST_KEYS = 3


class Keyring(msgspec.Struct, frozen=True, kw_only=True):
    """The gossip keys that a node currently encrypts and decrypts with."""

    #: the key that encrypts
    primary: bytes
    #: id → key, for all keys that decrypt, including the primary
    keys: Mapping[bytes, bytes]

    def __repr__(self) -> str:
        return redacted(self, "primary", "keys")


def keyring(keys: Sequence[bytes]) -> Keyring:
    """Build a keyring from the cluster's keys, which are ordered newest first.

    The second newest key encrypts, if there is one.  So a key is used only after it has been the
    newest for a whole period, by when every node has it.
    """
    assert 1 <= len(keys) <= MOST_KEYS, f"{len(keys)} gossip keys"
    assert all(len(key) == KEY_BYTES for key in keys), "gossip keys have 32 bytes"
    primary = keys[1] if len(keys) > 1 else keys[0]
    return Keyring(primary=primary, keys={key_id(key): key for key in keys})


def rotated(keys: Sequence[bytes], new: bytes) -> tuple[bytes, ...]:
    """Return the cluster's keys after a rotation, newest first."""
    return (new, *keys)[:MOST_KEYS]


def key_id(key: bytes) -> bytes:
    """Return the short hash that identifies a key in a datagram without revealing it."""
    return hashlib.sha256(b"gossip key id" + key).digest()[:KEY_ID_BYTES]
