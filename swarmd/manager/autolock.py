"""Applies the swarm's autolock setting to the keys on a manager's disk.

The newest unlock key comes from the leader, because a returning manager replays a log that also
contains older keys.  Keys that were stored unencrypted are replaced when the manager is locked: its
Raft files are rewritten with a new key, and its certificate is renewed.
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
        self._keep = keep
        self._renew_certificate = renew_certificate
        self._bell = Bell()

    async def run(self) -> None:
        """Apply autolock changes until cancelled.  Raises StateError if Raft's storage fails."""
        self._bell.ring()
        with self._manager.store.ringing(Kind.CLUSTER, self._bell.ring):
            while True:
                await self._bell.wait()
                try:
                    await self._reseal()
                    await self._follow()
                    await self._reseal()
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
                    self._bell.ring()

    async def _follow(self) -> None:
        cluster = self._manager.store.glance().cluster
        if cluster is None or cluster.lock.number <= self._identity().lock.number:
            return
        lock = await self._newest()
        before = self._identity()
        if lock.number <= before.lock.number:
            return
        lay_open = bool(lock.key) and not before.lock.key
        changed = _replace(before, lock=lock)
        if lay_open:
            key = self._ports.random.token(RAFT_KEY_BYTES)
            changed = _replace(
                changed, raft_key=key, former_raft_key=before.raft_key, is_key_to_change=True
            )
        await self._keep(changed)
        log.info(
            "rewrote the keys on this manager's disk",
            extra={"are_sealed": bool(lock.key), "lock": lock.number},
        )

    async def _newest(self) -> Lock:
        manager = self._manager
        if manager.is_leader():
            return manager.authority.present_lock()
        return unpack(await manager.call_leader(methods.LOCK, b""), Lock)

    async def _reseal(self) -> None:
        """Write the raft files anew if some may be under the former key."""
        identity = self._identity()
        if not identity.former_raft_key:
            return
        # A disk that was full may not have it yet, and a crash would leave files that nothing opens.
        await self._keep(identity)
        key = identity.raft_key
        former = identity.former_raft_key
        await self._manager.raft.reseal(KeySealer(self._ports.crypto, key, former))
        now = self._identity()
        if now.raft_key == key:
            await self._keep(_replace(now, former_raft_key=b""))
