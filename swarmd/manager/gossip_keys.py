"""The loop that gives the swarm a new gossip key twice a day; runs while this manager leads.

A leaked key is usable for a day and a half at most.  Rotation needs no coordination: all nodes know
a new key for a whole period before any encrypts with it, and accept it for one more period
afterwards (`gossip.keyring`).  A node that was offline for longer gets the keys through its
session.

If several rotations are overdue, they follow one another a minute apart.  When a node is removed,
or the root certificate is replaced, all keys count as expired, so that they are all replaced within
minutes.

Source: swarmkit manager/keymanager (DefaultKeyRotationInterval).
"""

import asyncio
import logging
from collections.abc import Sequence

import msgspec

from swarmd.gossip.keyring import KEY_BYTES, MOST_KEYS, rotated
from swarmd.lib.bell import Bell
from swarmd.model.cluster import GOSSIP_KEY_LIFE, Cluster
from swarmd.model.ids import RequestID
from swarmd.ports import Random, Seconds, Timestamp
from swarmd.store.entry import Change, Kind, PutCluster
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: The time between two rotations, in nanoseconds.
PERIOD: Timestamp = GOSSIP_KEY_LIFE // MOST_KEYS
#: The wait before each rotation, during which all nodes get the keys of the previous one.
SPREAD_S: Seconds = 60.0
PRINCIPAL = "gossip keys"


def due_at(cluster: Cluster) -> Timestamp:
    """Return when the next rotation is due, which is one period after the last one was due."""
    return (cluster.gossip_keys_since or cluster.meta.created_at) + PERIOD


class GossipKeys:
    """Rotates the gossip keys during one leadership term."""

    def __init__(self, store: Store, random: Random) -> None:
        self._store = store
        self._random = random
        self._wakeup = Bell()

    async def run(self) -> None:
        """Rotate the keys until cancelled.  Raises SwarmError if a rotation cannot be written."""
        with self._store.ringing(Kind.CLUSTER, self._wakeup.ring):
            while True:
                cluster = self._store.view().cluster
                if cluster is None:
                    await self._wakeup.wait(None)
                elif (remaining_ns := due_at(cluster) - self._store.now()) > 0:
                    await self._wakeup.wait(remaining_ns / 1e9)
                else:
                    await asyncio.sleep(SPREAD_S)
                    await self._rotate()

    async def _rotate(self) -> None:
        new_key = self._random.token(KEY_BYTES)

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            cluster = view.cluster
            if cluster is None or now < due_at(cluster):
                return ()
            keys = rotated(cluster.gossip_keys, new_key)
            # However late this rotation is, catching up takes at most one rotation for each key.
            due = max(due_at(cluster), now - GOSSIP_KEY_LIFE + PERIOD)
            return [
                PutCluster(
                    record=msgspec.structs.replace(cluster, gossip_keys=keys, gossip_keys_since=due)
                )
            ]

        write = Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide)
        await self._store.write(write)
        log.info("rotated the gossip keys")
