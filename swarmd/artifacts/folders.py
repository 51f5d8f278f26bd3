"""Sends a version of a folder as a tar archive, or adds such an archive to a node's store.

`swarmd up` fills a volume from a folder of the project, and the application may then change the
files.  A *version* lists the folder's files at one `up`, each with the SHA-256 of its content
(`Entry.content`).  The volume's *store* is a second volume, which keeps the versions and the
contents that were sent.  The archives let a backup save a version, and a restore bring it back.

The archive has the content of each file under its SHA-256, and the file that lists the version.
That is what `swarmd up` would send to an empty store.
"""

import functools
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterator

import msgspec

from swarmd.agent.folders.local import find_paths
from swarmd.agent.folders.store import add_to_store, load_version
from swarmd.engine.archive import TAR_BLOCK_BYTES, make_tar_header
from swarmd.errors import PreconditionError
from swarmd.model.storage.folders import STORE_SUFFIX
from swarmd.model.storage.merge import VERSION_PREFIX
from swarmd.model.storage.operation import INCOMING_INFIX
from swarmd.ports.bundle import Ports
from swarmd.ports.trees import Entry, EntryKind, Tree
from swarmd.volumes.local import LocalVolumes
from swarmd.wire.packed import pack

#: How much is read at a time. The volumes are locked during each batch.
_BATCH_BYTES = 1 << 20


class _Packer:
    """Writes the archive of one version in batches.

    The constructor and `pack_batch` do blocking I/O, so they are called through `VolumeFiles.edit`.
    Each call is handed the volume and its store anew, because they are locked only during that call.
    """

    def __init__(self, version_id: str, volume: Tree, store: Tree) -> None:
        version = load_version(store, version_id)
        stored = set(store.list_names())
        if version is None:
            raise PreconditionError("its store lacks that version")
        entries = sorted(version.entries.items())
        files = [(path, entry) for path, entry in entries if entry.kind is EntryKind.FILE]
        # A file that the volume had before its first version was never sent to the store.
        sources = {
            entry.content: (path, entry)
            for path, entry in files
            if entry.content in stored or _has_content(volume.inspect(path), entry)
        }
        #: the number of files whose only copy the application has changed
        self.omitted = sum(entry.content not in sources for _, entry in files)
        self._pending = deque(sources.values())
        _, listing = version.encode()
        header = _make_header(VERSION_PREFIX + version_id, len(listing))
        padding = bytes(-len(listing) % TAR_BLOCK_BYTES)
        end_marker = bytes(2 * TAR_BLOCK_BYTES)
        #: The end of the archive, which follows the files' contents: the version's listing and
        #: tar's end marker.  It shrinks as its bytes are packed.
        self._tail = memoryview(header + listing + padding + end_marker)
        #: How many bytes of the first pending file are packed.
        self._offset = 0
        #: Whether that file is read from the store, and not from the volume.
        self._is_stored = True

    def pack_batch(self, volume: Tree, store: Tree) -> bytes:
        """Return the next part of the archive, or b"" at the end."""
        batch = bytearray()
        while self._pending and len(batch) < _BATCH_BYTES:
            path, entry = self._pending[0]
            batch += b"".join(self._pack_piece(volume, store, path, entry))
        if not batch:
            batch = bytearray(self._tail[:_BATCH_BYTES])
            self._tail = self._tail[_BATCH_BYTES:]
        return bytes(batch)

    def _pack_piece(self, volume: Tree, store: Tree, path: str, entry: Entry) -> Iterator[bytes]:
        if not self._offset:
            self._is_stored = _has_content(store.inspect(entry.content), entry)
            if not (self._is_stored or _has_content(volume.inspect(path), entry)):
                raise PreconditionError(f"{path} has just changed, or is damaged in the store")
            yield _make_header(entry.content, entry.size)
        tree, name = (store, entry.content) if self._is_stored else (volume, path)
        size = min(entry.size - self._offset, _BATCH_BYTES)
        piece = tree.read(name, size, self._offset)
        if len(piece) < size:
            raise PreconditionError(f"{path} changed while it was read")
        yield piece
        self._offset += size
        if self._offset == entry.size:
            yield bytes(-entry.size % TAR_BLOCK_BYTES)  # padding to a whole block
            self._pending.popleft()
            self._offset = 0


def _has_content(actual: Entry | None, expected: Entry) -> bool:
    return (
        actual is not None
        and actual.kind == expected.kind
        and actual.content == expected.content
        and actual.size == expected.size
    )


def _make_header(name: str, size: int) -> bytes:
    return make_tar_header(name, size, mode=0o600)


def _add_version(version_id: str, volume: Tree, store: Tree, incoming: Tree) -> None:
    version = load_version(incoming, version_id)
    if version is None:
        raise PreconditionError("the backup is damaged: it lacks the list of the files")
    if version.kept and volume.is_new():
        # `kept` lists the paths that applying the version must not touch, because the original
        # volume had files of its own there, as after a take-over.  This volume is new and has none
        # of them, so they must be written after all.  The listing is therefore replaced by one that
        # keeps only the `declined` paths, at which a user has dropped the project's change.
        name = VERSION_PREFIX + version_id
        _, listing = msgspec.structs.replace(version, kept=version.declined).encode()
        incoming.stage(name, listing)
        incoming.put(name, Entry(EntryKind.FILE, mode=0o600))
        incoming.sync()
    add_to_store(incoming, store)


class FolderArchives:
    """Packs and unpacks the folders of one node. Every method raises SwarmError."""

    def __init__(self, ports: Ports) -> None:
        self._engine = ports.engine
        self._files = ports.volume_files
        self._local = LocalVolumes(ports)

    async def _find_paths(self, name: str) -> list[str]:
        paths = list((await find_paths(self._engine, name)).values())
        if len(paths) < 2:
            raise PreconditionError("the volume or its store is missing")
        return paths

    async def pack(self, name: str, version_id: str) -> AsyncGenerator[bytes]:
        """Yield the number of omitted files, and then the archive of a version in volume `name`."""
        paths = await self._find_paths(name)
        try:
            packer = await self._files.edit(paths, functools.partial(_Packer, version_id))
            yield pack(packer.omitted)
            while batch := await self._files.edit(paths, packer.pack_batch):
                yield batch
        except OSError as error:
            raise PreconditionError(f"the volume cannot be read: {error}") from error

    async def add(
        self, name: str, version_id: str, size_bytes: int, chunks: AsyncIterator[bytes]
    ) -> None:
        """Add an archive from `pack` to the store, whole or not at all.  Calls must not overlap."""
        paths = await self._find_paths(name)
        scratch = f"{name}{STORE_SUFFIX}{INCOMING_INFIX}backup"
        await self._engine.remove_volume(scratch)  # A crash may have left it behind.
        incoming = await self._engine.create_volume(scratch, {})
        try:
            # Each file will be in the store and in the volume.
            await self._local.check_room(incoming.path, 2 * size_bytes)
            await self._files.unpack(incoming.path, chunks)
            add = functools.partial(_add_version, version_id)
            await self._files.edit([*paths, incoming.path], add)
        except OSError as error:
            raise PreconditionError(f"its store cannot be written: {error}") from error
        finally:
            await self._engine.remove_volume(scratch)
