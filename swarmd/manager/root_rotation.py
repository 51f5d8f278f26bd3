"""The loop that ends a rotation of the root certificate; runs while this manager leads.

The whole state of a rotation is in the records, so a new leader continues it.
"""

import logging
from collections.abc import Sequence

from swarmd.ca.rotate import finished, laggards
from swarmd.ca.tokens import SECRET_BYTES, new_secret
from swarmd.lib.bell import Bell
from swarmd.model.cluster import Cluster, JoinSecrets
from swarmd.model.ids import RequestID
from swarmd.ports import Crypto, Random, Timestamp
from swarmd.store.entry import Change, Kind, PutCluster
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

PRINCIPAL = "root rotation"


class RootRotation:
    """Completes root rotations during one leadership term."""

    def __init__(self, store: Store, random: Random, crypto: Crypto) -> None:
        self._store = store
        self._random = random
        self._crypto = crypto
        self._wakeup = Bell()

    async def run(self) -> None:
        """Run until cancelled.  Raises SwarmError if a completed rotation cannot be written."""
        ring = self._wakeup.ring
        with self._store.ringing(Kind.CLUSTER, ring), self._store.ringing(Kind.NODE, ring):
            while True:
                if self._find_finished_rotation(self._store.view()) is not None:
                    await self._finish()
                await self._wakeup.wait()

    def _find_finished_rotation(self, view: View) -> Cluster | None:
        """Return the cluster if its rotation can end, because all nodes use the next root."""
        cluster = view.cluster
        if cluster is None or cluster.rotation is None:
            return None
        issuer = self._crypto.facts(cluster.rotation.certificate)
        nodes_with_old_root = laggards(view.nodes().values(), issuer)
        return None if nodes_with_old_root else cluster

    async def _finish(self) -> None:
        secrets = JoinSecrets(
            worker=new_secret(self._random.token(SECRET_BYTES)),
            manager=new_secret(self._random.token(SECRET_BYTES)),
        )

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            cluster = self._find_finished_rotation(view)
            if cluster is None:
                return ()
            # Replace the gossip keys too, because whoever had the former root's key could get them.
            return [PutCluster(record=finished(cluster, secrets).with_expired_gossip_keys(now))]

        write = Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide)
        await self._store.write(write)
        log.warning(
            "the new root certificate is in use everywhere: the former one is not trusted any more"
        )
