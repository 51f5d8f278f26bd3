"""Detects that this node's disk was reverted to a state that is older than its mirror.

A *mirror* copies snapshots of a replica's volumes from its *home*, the node that runs it, to a
second node.  The home keeps its newest snapshot, and each snapshot has a higher number than those
before.  So if the mirror has a later snapshot than the home, the home has lost writes, for example
because its virtual machine was reverted.  This is a *conflict*.  The home then takes no more
snapshots, which preserves that evidence until a user has chosen one of the copies.
"""

import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence

from swarmd.errors import SwarmError
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.pool import PARTIAL_SUFFIX, SNAPSHOTS, Snapshot, parse_snapshot
from swarmd.peers import methods
from swarmd.ports.bundle import Ports
from swarmd.volumes.messages import Round
from swarmd.volumes.mirrors.pool import LocalPool, find_own_tree
from swarmd.wire.packed import pack

log = logging.getLogger(__name__)


class RevertCheck:
    """Compares this node's snapshots with those of its mirrors."""

    def __init__(self, ports: Ports, ask_leader: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self._engine = ports.engine
        self._ask_leader = ask_leader
        #: the runs of the mirrors whose volumes were given new ids
        self._renewed_runs: set[str] = set()

    async def find_conflict(
        self, pool: LocalPool, mirror: Mirror, received: Sequence[Snapshot] = ()
    ) -> str:
        """Return why the slot's data on this node must not be used, or "" if it may be used.

        `received` are the snapshots that the node with the mirror's copy has just reported.  They
        may be later than the leader's record, because the leader's disk may have been reverted too.
        Raises SwarmError or OSError.
        """
        if mirror.copy is None:
            return ""  # another node's copy may be of data that was replaced on purpose
        local_snapshots = await _list_local_snapshots(pool, mirror.subject)
        mirrored_snapshots = [*received, *filter(None, [parse_snapshot(mirror.copy.snapshot)])]
        lacks_copy = bool(mirrored_snapshots) and all(
            snapshot < max(mirrored_snapshots) for snapshot in local_snapshots
        )
        if not (lacks_copy or mirror.has_conflict):
            if received:  # the rounds go on, so a later revert needs new ids again
                self._renewed_runs.discard(mirror.run)
            return ""
        if mirror.run not in self._renewed_runs:
            log.warning("the pool lacks the mirror's last snapshot", extra={"slot": mirror.subject})
            await self._renew_volume_ids(pool, mirror)
            self._renewed_runs.add(mirror.run)
        if not (local_snapshots or received or mirror.has_conflict):
            # The mirror may have ended, and a restored state may have brought its record back.
            # The next round shows whether the copy exists.
            return ""
        if not mirror.has_conflict:
            report = Round(id=mirror.id, run=mirror.run, has_conflict=True)
            with contextlib.suppress(SwarmError):  # the next check reports it again
                await self._ask_leader(methods.REPORT_ROUND, pack(report))
        return (
            f"waiting for a decision: the disk was reverted, and lacks writes of {mirror.subject} "
            "that its mirror has. `swarmd status` says how to choose a copy"
        )

    async def _renew_volume_ids(self, pool: LocalPool, mirror: Mirror) -> None:
        """Give the volumes new ids, so that no later snapshot replaces the mirror's copy."""
        for volume in await self._engine.list_volumes():
            if volume.name in mirror.volumes and find_own_tree(volume):
                await pool.renew_volume_id(volume.path)


async def _list_local_snapshots(pool: LocalPool, subject: str) -> list[Snapshot]:
    """List the slot's snapshots on this node, including incomplete ones.

    A power cut may have undone the rename that marks a snapshot as complete.
    """
    names = await pool.port.list_names(f"{pool.path}/{SNAPSHOTS}/{subject}")
    return list(filter(None, (parse_snapshot(name.removesuffix(PARTIAL_SUFFIX)) for name in names)))
