"""Saves, prunes and reads *artifacts*: the built images and folder contents that clients sent.

The artifacts are kept in the backup repository of the swarm's state.  Only managers have that
repository's password.  So a manager reads an artifact for another node, and only if that node has a
task which needs the artifact.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Sequence
from weakref import WeakValueDictionary

from swarmd.agent.actions import Pull
from swarmd.artifacts.folders import FolderArchives
from swarmd.artifacts.needs import (
    Artifact,
    ArtifactKind,
    Need,
    find_unneeded,
    index_artifacts,
    is_needed_on,
    list_needs,
    make_tags,
)
from swarmd.errors import NotPermittedError, PreconditionError, SwarmError, UnavailableError
from swarmd.images.fetch import Images
from swarmd.images.sources import permitted_spec
from swarmd.lib.printable import one_line
from swarmd.model.node import Node
from swarmd.net.caller import RpcConnection
from swarmd.net.serve import Handler
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool, address_of
from swarmd.ports import Connection, Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Progress, Repository, Snapshot
from swarmd.store.tables import Tables
from swarmd.store.view import View
from swarmd.volumes.lookups import absence, name_of
from swarmd.volumes.repository import SavedArtifacts, location_of, repository_of
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: How long a listing of the repository is cached. Otherwise tasks that keep failing for a missing
#: artifact would each cause another listing.
LISTING_TTL_S: Seconds = 30.0
#: How long a node may be silent while it sends or receives a folder.
SILENCE_TIMEOUT_S: Seconds = 300.0
#: How long the backup of the state waits for one folder.
_FOLDER_TIMEOUT_S: Seconds = 3600.0
#: Time for a follower to learn of a task that the leader has just assigned.
_FOLLOWER_LAG_S: Seconds = 1.0
_REASON_CHARS = 200


class Artifacts:
    """Handles artifacts on one node.

    `managers` connects only to managers. `records` returns None on a worker.
    """

    def __init__(
        self,
        ports: Ports,
        identity: Callable[[], Identity],
        managers: ConnectionPool,
        peers: ConnectionPool,
        images: Images,
        records: Callable[[], View | None],
    ) -> None:
        self._archive = ports.archive
        self._crypto = ports.crypto
        self._clock = ports.clock
        self._identity = identity
        self._managers = managers
        self._peers = peers
        self._images = images
        self._records = records
        self._folders = FolderArchives(ports)
        images.is_backed_up = self._has_image
        #: The cached listing: its repository, the time at which it expires, and its snapshots.
        self._listing: tuple[Repository, Seconds, dict[Artifact, Snapshot]] | None = None
        self._listing_lock = asyncio.Lock()
        #: Limits concurrent reads, because each restic process takes about 100 MiB.
        self._readers = asyncio.Semaphore(2)
        #: One lock for each node id, so that one node's folders cannot take all readers.
        self._node_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._restore_lock = asyncio.Lock()
        self.handlers: dict[str, Handler] = {methods.SEND_FOLDER: self._send_folder}
        self.manager_handlers: dict[str, Handler] = {
            methods.RESTORE_FOLDER: self._answer_restore_folder,
            methods.RESTORE_IMAGE: self._answer_restore_image,
        }

    def _view(self) -> View:
        """Return the live records, which can change at any `await`."""
        if (view := self._records()) is None:
            raise UnavailableError("this node is no manager")
        return view

    async def _list_saved(self, repository: Repository) -> dict[Artifact, Snapshot]:
        return index_artifacts(await self._archive.snapshots(repository, skips_unreadable=True))

    # ---- the backup of the state

    async def save(
        self,
        repository: Repository,
        make_progress: Callable[[], Progress],
        marks: Sequence[str] = (),
    ) -> SavedArtifacts:
        """Save the artifacts that the repository lacks. See `volumes.repository.ArtifactBackups`."""
        needs = list_needs(self._view())
        saved = await self._list_saved(repository) if needs else {}
        failures: list[tuple[Need, str]] = []
        slow_homes: set[str] = set()
        for need in (need for need in needs if need.artifact not in saved):
            try:
                await self._save(repository, need, make_progress(), slow_homes, marks)
            except (SwarmError, OSError) as error:
                reason = one_line(str(error))[:_REASON_CHARS]
                extra = {"artifact": need.artifact.name, "reason": reason}
                log.warning("could not back up an image or a folder", extra=extra)
                failures.append((need, reason))
        self._listing = None
        return SavedArtifacts(
            tags=tuple(need.artifact.needs_tag for need in needs),
            error=_describe_error([(need, reason) for need, reason in failures if need.services]),
            warnings=tuple(
                f"a rollback may need {need.artifact.title}, which is not saved: {reason}"
                for need, reason in failures
                if not need.services
            ),
        )

    async def _save(
        self,
        repository: Repository,
        need: Need,
        progress: Progress,
        slow_homes: set[str],
        marks: Sequence[str],
    ) -> None:
        """Save one artifact.

        A folder is read from a home, which is a node that holds its service's volumes. A home that
        times out is added to `slow_homes`, and is not asked again.
        """
        artifact = need.artifact

        async def write(chunks: AsyncIterator[bytes], omitted: int = 0) -> None:
            host = artifact.kind.value
            tags = [*make_tags(artifact, omitted), *marks]
            await self._archive.save(repository, chunks, progress, host=host, tags=tags)

        if artifact.kind is ArtifactKind.IMAGE:
            await self._images.keeping.copy_here(Tables.of(self._view()), artifact.name)
            async with contextlib.aclosing(self._images.built.export(artifact.name)) as chunks:
                return await write(chunks)
        home = _select_home(need)
        if home.id not in slow_homes:
            try:
                async with (
                    asyncio.timeout(_FOLDER_TIMEOUT_S),
                    contextlib.aclosing(self._receive_folder(artifact, home)) as items,
                ):
                    omitted = unpack(await anext(items, b""), int)
                    return await write(items, omitted)
            except TimeoutError:
                slow_homes.add(home.id)
        raise PreconditionError(f"{name_of(home)} has stopped sending, or took over an hour")

    async def _receive_folder(self, artifact: Artifact, home: Node) -> AsyncGenerator[bytes]:
        address = address_of(home, self._identity().advertise_address)
        request = pack(artifact.name.split("/"))
        try:
            connection = await self._peers.dial(address, methods.RPC, node_id=home.id)
            async with _open_stream(connection, methods.SEND_FOLDER, request) as chunks:
                while chunk := await _receive_chunk(chunks):
                    yield chunk
        except SwarmError as error:
            raise PreconditionError(f"on {name_of(home)}: {error}") from error

    def _send_folder(self, _peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer a volume and a version with the number of omitted files, and then the archive."""
        return self._folders.pack(*unpack(payload, tuple[str, str]))

    async def prune(
        self,
        repository: Repository,
        snapshots: Sequence[Snapshot],
        spared_ids: Collection[str] = (),
    ) -> None:
        """Delete the artifacts that nothing needs. See `volumes.repository.ArtifactBackups`."""
        unneeded = find_unneeded(snapshots, list_needs(self._view()))
        if ids := [snapshot_id for snapshot_id in unneeded if snapshot_id not in spared_ids]:
            await self._archive.delete(repository, ids)
            self._listing = None

    # ---- a manager reads them

    async def _find(self, artifact: Artifact) -> tuple[Repository, Snapshot] | None:
        if not location_of(self._view()):
            return None
        repository = repository_of(self._view(), self._crypto, "")
        async with self._listing_lock:
            listed_repository, expires_at, index = self._listing or (None, 0.0, {})
            if listed_repository != repository or self._clock.monotonic() >= expires_at:
                index = await self._list_saved(repository)
                self._listing = repository, self._clock.monotonic() + LISTING_TTL_S, index
        return (repository, index[artifact]) if artifact in index else None

    async def _read(self, repository: Repository, snapshot: Snapshot) -> AsyncGenerator[bytes]:
        async with (
            self._readers,
            contextlib.aclosing(self._archive.stream(repository, snapshot.id)) as chunks,
        ):
            try:
                async for chunk in chunks:
                    yield chunk
            except OSError as error:
                raise PreconditionError(f"the backup cannot be read: {error}") from error

    async def _has_image(self, image: str) -> bool:
        return await self._find(Artifact(ArtifactKind.IMAGE, image)) is not None

    async def _answer_restore_image(self, peer: Peer, payload: bytes) -> bytes:
        """Answer a `Pull` by loading its image from the backups. Return whether they have it."""
        key = unpack(payload, Pull).version
        planned = self._images.list_pre_pulling
        image = (await permitted_spec(self._view(), planned, peer.node_id, key)).spec.image
        if found := await self._find(Artifact(ArtifactKind.IMAGE, image)):
            async with contextlib.aclosing(self._read(*found)) as chunks:
                await self._images.built.take(image, chunks)
        return pack(found is not None)

    async def _answer_restore_folder(self, peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer a volume and a version with the archive's size, and then its chunks.

        The answer is empty if that version is not saved.
        """
        artifact = Artifact.of_folder(*unpack(payload, tuple[str, str]))
        if not is_needed_on(self._view(), peer.node_id, artifact):
            await asyncio.sleep(_FOLLOWER_LAG_S)
        if not is_needed_on(self._view(), peer.node_id, artifact):
            raise NotPermittedError("the node has no task with these files")
        if found := await self._find(artifact):
            repository, snapshot = found
            yield pack(snapshot.size_bytes)
            turn = self._node_locks.setdefault(peer.node_id, asyncio.Lock())
            source = self._read(repository, snapshot)
            async with contextlib.aclosing(_relay(source, turn)) as chunks:
                async for chunk in chunks:
                    yield chunk

    # ---- a node asks for a folder

    async def restore_folder(self, volume: str, version: str) -> None:
        """Add a version to this node's store, if the backups have it.  Raises SwarmError."""
        failure: SwarmError = UnavailableError("this node knows no manager")
        for manager in self._identity().managers:
            try:
                async with self._restore_lock:
                    return await self._restore_folder_from(manager.address, volume, version)
            except SwarmError as error:
                if isinstance(failure, UnavailableError):  # any other cause says more
                    failure = error
        raise failure

    async def _restore_folder_from(self, address: str, volume: str, version: str) -> None:
        connection = await self._managers.dial(address, methods.RPC)
        request = pack((volume, version))
        async with _open_stream(connection, methods.RESTORE_FOLDER, request) as items:
            if size := await anext(items, b""):
                await self._folders.add(volume, version, unpack(size, int), items)
                extra = {"volume": volume, "version": version}
                log.info("restored a project's files from the backups", extra=extra)


@contextlib.asynccontextmanager
async def _open_stream(
    connection: Connection, method: str, request: bytes
) -> AsyncIterator[AsyncIterator[bytes]]:
    """Stream a call over its own connection, so that heartbeats do not wait behind an archive."""
    async with (
        RpcConnection(connection) as link,
        contextlib.aclosing(link.stream(method, request)) as items,
    ):
        yield items


async def _relay(source: AsyncGenerator[bytes], turn: asyncio.Lock) -> AsyncGenerator[bytes]:
    """Read the source while holding the lock `turn`. Release both if the caller stops reading."""
    queue = asyncio.Queue[bytes | None]()

    async def read() -> None:
        try:
            async with turn, contextlib.aclosing(source):
                async for chunk in source:
                    queue.put_nowait(chunk)
                    async with asyncio.timeout(SILENCE_TIMEOUT_S):
                        await queue.join()
        except TimeoutError:
            raise UnavailableError("the node has stopped reading the backup") from None
        finally:
            queue.put_nowait(None)

    # Read in a separate task, because a timeout around a `yield` would cancel the caller in
    # whatever it is doing at that moment.
    reading = asyncio.ensure_future(read())  # noqa: TID251 - awaited below
    try:
        while (chunk := await queue.get()) is not None:
            queue.task_done()
            yield chunk
        await reading
    finally:
        reading.cancel()
        with contextlib.suppress(asyncio.CancelledError, SwarmError):
            await reading


async def _receive_chunk(chunks: AsyncIterator[bytes]) -> bytes:
    """Return the next chunk, or b"" at the end. Raises SwarmError or TimeoutError."""
    async with asyncio.timeout(SILENCE_TIMEOUT_S):
        return await anext(chunks, b"")


def _select_home(need: Need) -> Node:
    """Return a home of the folder that is available. Raises PreconditionError if none is."""
    if not need.homes:
        raise PreconditionError("its service has no home")
    available = (node for node in need.homes if not absence(node))
    home = next(available, need.homes[0])
    if why := absence(home):
        raise PreconditionError(f"{name_of(home)} {why}")
    return home


def _describe_error(failures: Sequence[tuple[Need, str]]) -> str:
    if not failures:
        return ""
    need, reason = failures[0]
    others = {*need.services[1:], *(name for other, _ in failures[1:] for name in other.services)}
    text = (
        f"the state is saved, but not {need.artifact.title} of {need.services[0]} ({reason}). "
        "Correct that, or deploy it again from its sources; the backup is repeated in half an hour"
    )
    if others:  # This part comes last, because a long text is cut off.
        text += f". The leader's log says what else it lacks, for {', '.join(sorted(others))}"
    return text
