"""Deletes a mirror's snapshots, but never the last copy of a volume that this node has received.

A node receives btrfs snapshots of the volumes of a *slot* (a replica) that it mirrors.  Each volume
has an id, which changes when its data is replaced.  A received snapshot of a volume is deleted only
if a later snapshot with the same id exists.  Otherwise it is kept as an ordinary volume named
`NAME-before-TIME`, an *old copy*.  This rule does not depend on the leader's records.
"""

import itertools
import logging
from collections.abc import Collection

from swarmd.model.spec import SECOND
from swarmd.model.storage.pool import (
    LIVE,
    RECEIVED,
    SNAPSHOTS,
    SUBVOLUME,
    Snapshot,
    Tree,
    make_volume_path,
    parse_snapshot,
)
from swarmd.ports.bundle import Ports
from swarmd.volumes.local import name_kept_copy
from swarmd.volumes.mirrors.pool import LocalPool

log = logging.getLogger(__name__)


class Retention:
    """Prunes one slot's snapshots.  Every method raises SwarmError or OSError."""

    def __init__(self, ports: Ports, pool: LocalPool, subject: str) -> None:
        self._engine = ports.engine
        self._files = ports.volume_files
        self._pool = pool
        self._port = pool.port
        self._subject = subject

    async def read_ids(self, snapshot: Snapshot, volumes: Collection[str]) -> dict[str, str]:
        """Return the `VOLUME_ID` of each of these volumes in a snapshot, or "" where there is none."""
        tree = f"{self._pool.locate_snapshot(self._subject, snapshot)}/{SUBVOLUME}"
        return {
            name: await self._pool.read_volume_id(make_volume_path(tree, name)) for name in volumes
        }

    async def prune(self, kept: Collection[Snapshot], superseded: Collection[str] = ()) -> None:
        """Delete all snapshots except `kept`.

        `superseded` are the ids of the volumes of which another node has later copies.
        """
        later_ids = set(superseded)
        for snapshot in reversed(await self._pool.list_snapshots(self._subject)):
            path = self._pool.locate_snapshot(self._subject, snapshot)
            received = await self._port.list_names(f"{path}/{RECEIVED}")
            names = received or await self._port.list_names(f"{path}/{SUBVOLUME}")
            ids = await self.read_ids(snapshot, names)
            last_copies = [name for name in received if not ids[name] or ids[name] not in later_ids]
            if last_copies and snapshot not in kept:
                await self._set_aside(snapshot, last_copies)
            later_ids.update(ids.values())
        directory = f"{self._pool.path}/{SNAPSHOTS}/{self._subject}"
        for name in await self._port.list_names(directory):
            if parse_snapshot(name) not in kept:
                await self._port.delete(f"{directory}/{name}")

    async def end(self, superseded: Collection[str]) -> None:
        """Prune all snapshots, and delete their directory."""
        await self.prune((), superseded)
        await self._port.delete(f"{self._pool.path}/{SNAPSHOTS}/{self._subject}")

    async def keep(self, snapshot: Snapshot) -> None:
        """Keep a received snapshot's volumes as old copies, even if a later snapshot arrives."""
        path = self._pool.locate_snapshot(self._subject, snapshot)
        if received := await self._port.list_names(f"{path}/{RECEIVED}"):
            await self._set_aside(snapshot, list(received))

    async def _set_aside(self, snapshot: Snapshot, volumes: list[str]) -> None:
        """Keep these volumes of a snapshot as old copies.  Safe to repeat after a crash."""
        tree = Tree(self._subject, snapshot.lineage, snapshot.id)
        tree_path = self._pool.locate_tree(tree)
        if str(tree) not in await self._port.list_names(f"{self._pool.path}/{LIVE}"):
            source = self._pool.locate_snapshot(self._subject, snapshot)
            await self._port.clone(source, tree_path, volumes)
        for name in volumes:
            old_copy_name = await self._link_old_copy(
                name, make_volume_path(tree_path, name), snapshot.number
            )
            log.info("a mirror's last copy is kept as an old copy", extra={"volume": old_copy_name})

    async def _link_old_copy(self, name: str, path: str, first_second: int) -> str:
        """Link `path` to the first free old-copy name from `first_second` on, and return it.

        The name contains a time in seconds, which is counted up until the name is free.  A name
        that links to `path` already, from an attempt before a crash, is used again.
        """
        for second in itertools.count(first_second):
            volume = await self._engine.create_volume(name_kept_copy(name, second * SECOND), {})
            is_plain = volume.driver == "local" and not (volume.options or volume.link)
            if is_plain and await self._files.has_files(volume.path) is False:
                await self._port.link(volume.path, path)
            elif volume.path != path:
                continue
            break
        return volume.name
