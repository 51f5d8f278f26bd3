"""Applies the swarm's autolock setting to the keys on a manager's disk.

With autolock, a manager's keys are encrypted with the swarm's unlock key.  A `Lock` is that key
with a number that rises at each change.  The manager asks the leader for the newest lock, because
its own log may still be replaying older ones.  When autolock is turned on, the keys that were
stored unencrypted are replaced: the Raft files are rewritten with a new key, and the certificate is
renewed.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

import msgspec

from swarmd.errors import StateError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.manager.manager import Manager
from swarmd.model.cluster import Lock
from swarmd.peers import methods
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.raft.seal import KeySealer
from swarmd.store.entry import Kind
from swarmd.wire.packed import unpack

log = logging.getLogger(__name__)

#: The pause before a failed change is tried again.
AGAIN_S: Seconds = 1.0

_replace = msgspec.structs.replace


class Autolock:
    """Keeps one manager's stored keys in line with the autolock setting."""

    def __init__(
        self,
        manager: Manager,
        identity: Callable[[], Identity],
        keep: Callable[[Identity], Awaitable[None]],
        ports: Ports,
        renew_certificate: Callable[[], None],
    ) -> None:
        self._manager = manager
        self._ports = ports
        self._identity = identity
        self._save_identity = keep
        self._renew_certificate = renew_certificate
        self._wakeup = Bell()

    async def run(self) -> None:
        """Apply autolock changes until cancelled.  Raises StateError if Raft's storage fails."""
        self._wakeup.ring()
        with self._manager.store.ringing(Kind.CLUSTER, self._wakeup.ring):
            while True:
                await self._wakeup.wait()
                try:
                    await self._reencrypt_raft_files()
                    await self._apply_newest_lock()
                    await self._reencrypt_raft_files()
                    if self._identity().is_key_to_change:
                        self._renew_certificate()
                except StateError:
                    raise
                except (SwarmError, OSError) as error:
                    log.info(
                        "could not apply the autolock change, trying again",
                        extra={"reason": str(error)},
                    )
                    await asyncio.sleep(AGAIN_S)
                    self._wakeup.ring()

    async def _apply_newest_lock(self) -> None:
        cluster = self._manager.store.glance().cluster
        if cluster is None or cluster.lock.number <= self._identity().lock.number:
            return
        lock = await self._fetch_newest_lock()
        before = self._identity()
        if lock.number <= before.lock.number:
            return
        is_newly_locked = bool(lock.key) and not before.lock.key
        changed = _replace(before, lock=lock)
        if is_newly_locked:
            key = self._ports.random.token(RAFT_KEY_BYTES)
            changed = _replace(
                changed, raft_key=key, former_raft_key=before.raft_key, is_key_to_change=True
            )
        await self._save_identity(changed)
        log.info(
            "rewrote the keys on this manager's disk",
            extra={"are_sealed": bool(lock.key), "lock": lock.number},
        )

    async def _fetch_newest_lock(self) -> Lock:
        manager = self._manager
        if manager.is_leader():
            return manager.authority.present_lock()
        return unpack(await manager.call_leader(methods.LOCK, b""), Lock)

    async def _reencrypt_raft_files(self) -> None:
        """Rewrite the Raft files if some may still be encrypted with the former key."""
        identity = self._identity()
        if not identity.former_raft_key:
            return
        # Save the new key first.  If the disk was full, it may lack that key, and a crash would
        # then leave files that no key opens.
        await self._save_identity(identity)
        key = identity.raft_key
        former = identity.former_raft_key
        await self._manager.raft.reseal(KeySealer(self._ports.crypto, key, former))
        current = self._identity()
        if current.raft_key == key:
            await self._save_identity(_replace(current, former_raft_key=b""))
