"""Encrypts a node's keys on disk with the unlock key while managers are locked.

In memory an identity has its plain keys and the unlock key.  On disk it has either the plain or the
encrypted keys, and never the unlock key.
"""

from functools import partial

import msgspec

from swarmd.ca.locks import KEY_BYTES
from swarmd.errors import WireError, WrongKeyError
from swarmd.lib.redact import redacted
from swarmd.model.cluster import Lock
from swarmd.peers.identity import OPEN_FORMAT, SEALED_FORMAT, Identity, write
from swarmd.ports import Crypto
from swarmd.ports.bundle import Ports

NONCE_BYTES = 12

_WRONG_KEY_MESSAGE = "swarm could not be unlocked: invalid key provided"

_replace = msgspec.structs.replace


class _Keys(msgspec.Struct, frozen=True, array_like=True):
    """The keys that are encrypted together."""

    key: str
    raft_key: bytes
    former_raft_key: bytes
    gossip_keys: tuple[bytes, ...]

    def __repr__(self) -> str:
        return redacted(self, "key", "raft_key", "former_raft_key", "gossip_keys")


async def save(identity: Identity, ports: Ports) -> None:
    """Write the identity durably, with its keys encrypted if autolock is on.  Raises OSError."""
    stored = at_rest(identity, ports.crypto, ports.random.token(NONCE_BYTES))
    await ports.disk.run(partial(write, ports.disk, stored))


def at_rest(identity: Identity, crypto: Crypto, nonce: bytes) -> Identity:
    """Return the identity in its stored form.  `nonce` must be NONCE_BYTES random bytes."""
    if not identity.lock.key:
        return _replace(identity, format=OPEN_FORMAT)
    keys = _Keys(
        identity.key, identity.raft_key, identity.former_raft_key, tuple(identity.gossip_keys)
    )
    ciphertext = crypto.seal(identity.lock.key, nonce, msgspec.msgpack.encode(keys))
    return _replace(
        identity,
        format=SEALED_FORMAT,
        key="",
        raft_key=b"",
        former_raft_key=b"",
        gossip_keys=(),
        lock=Lock(number=identity.lock.number),
        sealed=nonce + ciphertext,
    )


def opened(identity: Identity, key: bytes, crypto: Crypto) -> Identity:
    """Return the identity with its keys decrypted.  Raises WrongKeyError with Docker's message."""
    nonce = identity.sealed[:NONCE_BYTES]
    ciphertext = identity.sealed[NONCE_BYTES:]
    if len(key) != KEY_BYTES:
        raise WrongKeyError(_WRONG_KEY_MESSAGE)
    try:
        keys = msgspec.msgpack.decode(crypto.unseal(key, nonce, ciphertext), type=_Keys)
    except WireError, msgspec.DecodeError:
        raise WrongKeyError(_WRONG_KEY_MESSAGE) from None
    return _replace(
        identity,
        key=keys.key,
        raft_key=keys.raft_key,
        former_raft_key=keys.former_raft_key,
        gossip_keys=keys.gossip_keys,
        lock=Lock(key=key, number=identity.lock.number),
        sealed=b"",
    )
