"""Finds this node's pool, and creates, snapshots and deletes the volumes in it.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  A *tree* is the subvolume
that holds all volumes of one *slot* (a replica), so that one snapshot covers them all.  The engine
reaches such a volume through a symbolic link in place of its `_data` directory.  A `subject` is the
name of a slot, such as `db.1`.
"""

import asyncio
import contextlib
import logging
import posixpath
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence

from swarmd.dispatcher.scheduler.data_steps import (
    advise_accepting,
    advise_taking_mirror,
)
from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.golang import size_text
from swarmd.lib.printable import quote_word
from swarmd.model.ids import id_of
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Operation
from swarmd.model.storage.pool import (
    FROZEN,
    ID_CHARS,
    LIVE,
    PARTIAL_SUFFIX,
    SAVED,
    SNAPSHOTS,
    SUBVOLUME,
    VOLUME_ID,
    Snapshot,
    Tree,
    make_volume_path,
    parse_snapshot,
    parse_tree,
    split_volume_path,
)
from swarmd.model.storage.pool_growth import advise_on_room, choose_size
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR
from swarmd.ports import Seconds, Volume
from swarmd.ports.bundle import Ports
from swarmd.ports.pool import Pool, PoolInfo

log = logging.getLogger(__name__)

NO_POOL = "it has no pool: run `swarmd volume pool create` there"
#: The limits for copying a volume into the pool just before its task starts (`adopt`).  A volume
#: that exceeds them is brought into the pool later, by a move.
_ADOPTION_TIMEOUT_S: Seconds = 10.0
_MAX_ADOPTED_BYTES = 256 << 20


class OutsidePoolError(PreconditionError):
    """A slot's volumes are not together in one tree."""


async def inspect_pool(ports: Ports) -> PoolInfo | None:
    """Return the state of the node's pool, or None if it has none.

    Raises SwarmError or OSError.
    """
    return await ports.pool.inspect((await ports.engine.info()).root_dir) if ports.pool else None


async def grow_if_due(ports: Ports, path: str, incoming_bytes: int = 0) -> None:
    """Give the pool at this path the size that `choose_size` says.  Raises SwarmError or OSError."""
    if not (ports.pool and ports.pool_maker):
        return
    engine_root = posixpath.dirname(path)
    info = await ports.pool.inspect(engine_root)
    if info and info.file and info.file.unfinished_bytes:
        await ports.pool_maker.grow(engine_root, choose_size(info.file, info.space))
        info = await ports.pool.inspect(engine_root)
    if info and info.file:
        size = choose_size(info.file, info.space, incoming_bytes)
        if size > info.file.size_bytes:
            await ports.pool_maker.grow(engine_root, size)
            log.info("the pool has grown", extra={"size": size_text(size)})


async def make_room(ports: Ports, needed_bytes: int) -> None:
    """Grow the pool until `needed_bytes` are free.  Raises SwarmError or OSError if it cannot."""
    pool = await LocalPool.open(ports)

    async def inspect() -> PoolInfo:
        return await pool.port.inspect(posixpath.dirname(pool.path)) or PoolInfo(path=pool.path)

    if (await inspect()).space.free_bytes >= needed_bytes:
        return
    await pool.port.reclaim(pool.path)
    await grow_if_due(ports, pool.path, needed_bytes)
    info = await inspect()
    if info.space.free_bytes < needed_bytes:
        node = quote_word((await ports.engine.info()).hostname)
        raise PreconditionError(
            f"the data needs {size_text(needed_bytes)} with a reserve, and in the pool "
            f"{size_text(info.space.free_bytes)} are free: {advise_on_room(info, node, needed_bytes)}"
        )


class LocalPool:
    """A pool that can be used.  Every method raises SwarmError or OSError."""

    def __init__(self, ports: Ports, port: Pool, info: PoolInfo) -> None:
        self.port = port
        self.path = info.path
        self._engine = ports.engine
        self._files = ports.volume_files
        self._random = ports.random

    @classmethod
    async def find(cls, ports: Ports) -> LocalPool | None:
        """Return the node's pool, or None if it has none."""
        info = await inspect_pool(ports)
        if info and info.problem:
            raise PreconditionError(info.problem)
        return cls(ports, ports.pool, info) if info and ports.pool else None

    @classmethod
    async def open(cls, ports: Ports) -> LocalPool:
        """Return the node's pool, or raise PreconditionError if it has none."""
        if pool := await cls.find(ports):
            return pool
        raise PreconditionError(NO_POOL)

    def make_id(self) -> str:
        """Generate a random id for a tree, snapshot or volume."""
        return id_of(self._random.token(16))[-ID_CHARS:]

    async def read_volume_id(self, path: str) -> str:
        """Return the `VOLUME_ID` of the volume with this directory, or "" if it has none."""
        names = await self.port.list_names(posixpath.dirname(path))
        return next(filter(VOLUME_ID.fullmatch, names), "")

    async def renew_volume_id(self, path: str) -> None:
        """Give a volume a new id, so that its later snapshots replace no earlier copy."""
        await self.port.set_volume_id(path, f"id-{self.make_id()}")

    def locate_tree(self, tree: Tree) -> str:
        """Return the path of a tree."""
        return f"{self.path}/{LIVE}/{tree}"

    def locate_snapshot(self, subject: str, snapshot: Snapshot | str) -> str:
        """Return the path of one of a slot's snapshots."""
        return f"{self.path}/{SNAPSHOTS}/{subject}/{snapshot}"

    def locate_save(self, run: str) -> str:
        """Return the path of the snapshot that an operation has taken before a release."""
        return f"{self.path}/{SAVED}/{run}/snapshot"

    async def list_snapshots(self, subject: str) -> list[Snapshot]:
        """List a slot's complete snapshots, oldest first.

        An interrupted deletion leaves a snapshot's directory without its subvolume.
        """
        names = await self.port.list_names(f"{self.path}/{SNAPSHOTS}/{subject}")
        return [
            snapshot
            for snapshot in sorted(filter(None, map(parse_snapshot, names)))
            if SUBVOLUME in await self.port.list_names(self.locate_snapshot(subject, snapshot))
        ]

    async def _find_common_tree(self, volumes: Sequence[Volume]) -> Tree:
        trees = set(map(find_own_tree, volumes))
        if len(trees) != 1 or (tree := trees.pop()) is None:
            raise OutsidePoolError("the volumes are not together in the pool yet")
        for volume in volumes:
            if await self._files.has_files(volume.path) is None:
                raise PreconditionError(describe_missing_files(volume))
        return tree

    async def find_tree(self, volumes: Sequence[Volume]) -> Tree:
        """Return the tree that holds all these volumes.  Raises OutsidePoolError if none does."""
        tree = await self._find_common_tree(volumes)
        containers = {name for volume in volumes for name in volume.running}
        names = {volume.name for volume in volumes}
        for other in await self._engine.list_volumes():
            is_foreign = other.name not in names and not containers.issuperset(other.running)
            if is_foreign and find_own_tree(other) == tree:
                raise OutsidePoolError(f"volume {other.name} of another service is among them")
        return tree

    async def group_volumes(self) -> tuple[tuple[str, ...], ...]:
        """Return the names of the volumes in the pool, grouped by their trees."""
        names_by_tree: dict[Tree, list[str]] = {}
        if await self.port.list_names(f"{self.path}/{LIVE}"):
            for volume in await self._engine.list_volumes():
                if tree := find_own_tree(volume):
                    names_by_tree.setdefault(tree, []).append(volume.name)
        return tuple(sorted(tuple(sorted(names)) for names in names_by_tree.values()))

    async def place(
        self, operation: Operation, incoming: Mapping[str, Volume], snapshot: Snapshot | None = None
    ) -> list[str]:
        """Put an operation's new volumes into a tree, and return their paths.

        `incoming` maps the name that each volume will get to the new volume.
        """
        tree_id = operation.run[-ID_CHARS:]
        lineage = snapshot.lineage if snapshot else tree_id
        tree = self.locate_tree(Tree(operation.subject, lineage, tree_id))
        paths = [make_volume_path(tree, name) for name in incoming]
        # Link the engine's volumes before anything is created in the pool.  Whatever a crash leaves
        # there then belongs to a volume, and is removed with it.
        for path, volume in zip(paths, incoming.values(), strict=True):
            await self.port.link(volume.path, path)
        # The tree is cloned from `snapshot`, or else from the operation's own saved snapshot.  With
        # neither, `source` is empty, and so is the new tree.
        source = operation.snapshot and self.locate_save(operation.snapshot)
        source = self.locate_snapshot(operation.subject, snapshot) if snapshot else source
        if source:
            await self.port.delete(tree)
            await self.port.clone(source, tree, list(incoming))
        else:
            await self.port.create_tree(tree)
        for path in paths:
            if not source:
                await self.port.delete(posixpath.dirname(path))
            await self.port.add_volume(path, f"id-{self.make_id()}")
        return paths

    async def adopt(self, subject: str, names: Collection[str]) -> None:
        """Bring these small volumes into the slot's tree.

        The caller must keep containers from starting with them meanwhile.
        """
        volumes = await self._engine.list_volumes()
        # Prefer a tree that holds one of these volumes already.
        trees = sorted(
            (volume.name not in names, tree)
            for volume in volumes
            if (tree := find_own_tree(volume)) and tree.subject == subject
        )
        tree_id = self.make_id()
        if trees:
            _, slot_tree = trees[0]
        else:
            slot_tree = Tree(subject, tree_id, tree_id)
        tree_path = self.locate_tree(slot_tree)
        used_paths = {volume.path for volume in volumes}
        for volume in (volume for volume in volumes if volume.name in names):
            path = make_volume_path(tree_path, volume.name)
            if not (volume.link or volume.running or path in used_paths):
                await self._adopt_volume(volume, tree_path, path)

    async def _adopt_volume(self, volume: Volume, tree: str, path: str) -> None:
        """Copy a small volume into the tree and link it there; skip a large one."""
        is_linking = False
        try:
            async with asyncio.timeout(_ADOPTION_TIMEOUT_S):
                if await self._files.size(volume.path) > _MAX_ADOPTED_BYTES:
                    return
                await self.port.create_tree(tree)
                await self.port.delete(posixpath.dirname(path))
                await self.port.add_volume(path, f"id-{self.make_id()}")
                await self._files.copy(volume.path, path, lambda _: None, is_live=False)
            if await self._files.is_marked(volume.path):
                await self._files.mark(path)
            is_linking = True
            await self.port.link(volume.path, path)
        finally:
            if not is_linking:
                await self.port.delete(posixpath.dirname(path))

    @contextlib.asynccontextmanager
    async def freeze(
        self, subject: str, volumes: Sequence[Volume]
    ) -> AsyncIterator[tuple[str, ...]]:
        """Take a temporary snapshot, and yield the volumes' paths in it.

        The paths are the same each time, so that restic can compare the files with its last backup.
        """
        # Only these paths are read, so another service's volume may still be in the tree.
        tree = await self._find_common_tree(volumes)
        frozen = f"{self.path}/{FROZEN}/{subject}"
        await self.port.delete(frozen)
        snapshot = f"{frozen}/snapshot"
        await self.port.take_snapshot(self.locate_tree(tree), snapshot)
        yield tuple(make_volume_path(f"{snapshot}/{SUBVOLUME}", volume.name) for volume in volumes)
        await self.port.delete(frozen)

    async def tidy(self, is_busy: Callable[[str], bool]) -> None:
        """Delete the trees that no volume needs, and what an interrupted operation has left."""
        for subject in await self.port.list_names(f"{self.path}/{FROZEN}"):
            if not is_busy(subject):
                await self.port.delete(f"{self.path}/{FROZEN}/{subject}")
        for name in await self.port.list_names(f"{self.path}/{LIVE}"):
            path = f"{self.path}/{LIVE}/{name}"
            tree = parse_tree(name.removesuffix(PARTIAL_SUFFIX))
            if tree and not is_busy(tree.subject):
                if name.endswith(PARTIAL_SUFFIX):
                    await self.port.delete(path)
                else:
                    await self.port.delete_if_unused(path)


async def check_move_in_place(ports: Ports, move: Operation, volumes: Sequence[Volume]) -> None:
    """Raise PreconditionError if the volumes are already where the move would put them."""
    if move.is_pooled:
        with contextlib.suppress(OutsidePoolError):
            await (await LocalPool.open(ports)).find_tree(volumes)
            raise PreconditionError(f"{move.subject} is in the pool of this node already")
    elif not any(volume.link for volume in volumes):
        raise PreconditionError(f"{move.subject} is on this node already, and not in its pool")


def find_own_tree(volume: Volume) -> Tree | None:
    """Return the tree that holds the volume under its own name.

    Returns None for a volume that is outside the pool, incoming or set aside.
    """
    tree, name = split_volume_path(volume.path)
    return parse_tree(posixpath.basename(tree)) if volume.link and name == volume.name else None


def describe_removed_volumes(
    mirror: Mirror, names: Collection[str], volumes: Sequence[Volume]
) -> str:
    """Return the error for those `names` that the mirror has and the home's pool lacks, or "".

    A move, restore or import would have ended the mirror's copy.  So somebody must have removed
    these volumes, for example by a prune.
    """
    copied = {*mirror.copy.volumes} - {*mirror.copy.absent} if mirror.copy else set()
    removed = copied.intersection(names) - {volume.name for volume in volumes if volume.link}
    if not removed:
        return ""
    cause = f"volume {', '.join(sorted(removed))} was removed, and only its mirror has the data"
    restore = advise_taking_mirror(mirror.subject, "it loses the later writes")
    flags = ("--label-rm", MIRROR, "--label-rm", FAILOVER_MAX_LOSS)
    accept = advise_accepting(mirror.subject, "start empty, only if the data is no longer wanted")
    afterwards = (
        NextStep("end the mirror", ("swarmd", "service", "update", *flags, mirror.service)),
        NextStep("set it up again, once the task has started"),
    )
    return str(Advice(cause, (restore, accept._replace(then=afterwards))))


def describe_missing_files(volume: Volume) -> str:
    """Return the error message for a volume whose link leads nowhere."""
    return (
        f"volume {volume.name} is in the pool, which lacks it or is not mounted: see "
        "`swarmd volume pool show` on its host"
    )
