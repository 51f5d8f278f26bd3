"""Copies a slot's volumes and host folders from its home to the node that it moves to.

A *slot* is one replica of a service, and its *home* is the node with its data.  The home is the
sender.

The receiver opens one connection for each `Ask`.  The sender answers only if the leader has told it
of that exact move, and it reads only what that move names.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from enum import StrEnum

from msgspec.structs import replace

from swarmd.errors import NotPermittedError, PreconditionError, SwarmError, UnavailableError
from swarmd.model.base import Record
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Connection, Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import FolderKind, Progress
from swarmd.volumes.archives import ArchiveConnections
from swarmd.volumes.host_folders import HostFolders
from swarmd.volumes.local import LocalVolumes
from swarmd.wire.packed import pack, unpack

#: The sender may learn of a move later than the receiver.
_SESSION_TIMEOUT_S: Seconds = 20.0
_OFFER_LIFETIME_S: Seconds = 30.0
_POLL_INTERVAL_S: Seconds = 0.1


class Want(StrEnum):
    """What a receiver asks of a host folder."""

    KIND = "kind"
    SIZE = "size"
    FINGERPRINT = "fingerprint"
    FILES = "files"


class Ask(Record, frozen=True, kw_only=True):
    """A receiver's request for one volume or host folder, or else for the size of all volumes."""

    run: str
    volume: str = ""
    #: whether the slot has stopped, so that this is the last copy
    is_final: bool = False
    #: the path of a host folder; this and the next fields are from `features.LEVEL_0_7` on
    folder: str = ""
    #: what it wants of the folder
    wants: Want = Want.FILES
    #: whether it asks for `Answer.unmarked` instead; a sender before 0.7 ignores that
    lists_unmarked: bool = False


class Answer(Record, frozen=True, kw_only=True):
    """The sender's first frame.  The volume follows, unless there is an error."""

    error: str = ""
    size_bytes: int = 0
    #: the sender's time before it synced the volume
    at: Timestamp = 0
    kind: FolderKind = FolderKind.MISSING
    fingerprint: str = ""
    #: see `LocalVolumes.list_unmarked`
    unmarked: tuple[str, ...] = ()


class Transfers:
    """Sends and receives the volumes of moves.

    `operations` returns the operations that the leader currently assigns to this node.
    """

    def __init__(
        self, ports: Ports, peers: ConnectionPool, operations: Callable[[], Sequence[Operation]]
    ) -> None:
        self._files = ports.volume_files
        self._clock = ports.clock
        self._local = LocalVolumes(ports)
        self.folders = HostFolders(ports, self.is_open)
        self._peers = peers
        self._operations = operations
        self.archives = ArchiveConnections(operations)
        #: the moves that are served outside the session, by run, each with its expiry time
        self._offers: dict[str, tuple[Operation, float]] = {}

    def is_open(self, run: str) -> bool:
        """Return whether the leader still assigns this node the operation with that run."""
        return any(operation.run == run for operation in self._operations())

    def offer(self, move: Operation) -> None:
        """Allow a move that is not among `operations` to read its volumes, for a short while."""
        self._offers[move.run] = move, self._clock.monotonic() + _OFFER_LIFETIME_S

    async def serve(self, connection: Connection) -> None:
        """Answer one receiver's request with a volume, or with the size of all."""
        with contextlib.ExitStack() as opened:
            try:
                async with asyncio.timeout(_SESSION_TIMEOUT_S):
                    request = unpack(await connection.receive(), Ask)
                    while not (move := self._find_move(request.run, connection.peer.node_id)):  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_INTERVAL_S)
                if request.folder:
                    answer, path = await self._answer_for_folder(move, request, opened)
                else:
                    answer, path = await self._prepare_answer(move, request)
            except TimeoutError:
                answer = Answer(error="the leader has not told it of this move")
                path = ""
            except (SwarmError, OSError) as error:
                answer = Answer(error=str(error))
                path = ""
            connection.send(pack(answer))
            if path:
                await self._files.send(path, connection)

    def _find_move(self, run: str, receiver: str) -> Operation | None:
        moves = [operation for operation in self._operations() if operation.action is Action.MOVE]
        now = self._clock.monotonic()
        self._offers = {
            key: (move, expires_at)
            for key, (move, expires_at) in self._offers.items()
            if expires_at > now
        }
        moves += (move for move, _ in self._offers.values())
        return next((move for move in moves if (move.run, move.node_id) == (run, receiver)), None)

    async def _prepare_answer(self, move: Operation, request: Ask) -> tuple[Answer, str]:
        """Return the first frame, and the path of the volume to send, if any."""
        if request.lists_unmarked:
            return Answer(unmarked=await self._local.list_unmarked(move)), ""
        if move.is_for_drain and not request.volume:
            await self._local.create_unused(move)
        volumes = await self._local.own(
            move, may_run=None if request.is_final else move.task_prefixes
        )
        if not request.volume:
            self._files.check_programs()
            return Answer(size_bytes=await self._local.size(move)), ""
        path = next((volume.path for volume in volumes if volume.name == request.volume), None)
        if path is None:
            raise NotPermittedError(f"volume {request.volume} is not part of this move")
        at = self._clock.wall()
        if not request.is_final:
            await self._files.sync(path)
        return Answer(at=at), path

    async def _answer_for_folder(
        self, move: Operation, request: Ask, opened: contextlib.ExitStack
    ) -> tuple[Answer, str]:
        """Return the first frame, and the path of the folder to send, if any."""
        folder = request.folder
        if folder not in move.folders:
            raise NotPermittedError(f"{folder} is not part of this move")
        if request.wants is Want.KIND:
            kind = await self._files.inspect_folder(folder)
            if request.is_final and kind is FolderKind.FILLED:
                await self.folders.note_departure(move, folder)
            return Answer(kind=kind), ""
        await self.folders.check_unused(folder, None if request.is_final else move.task_prefixes)
        if request.wants is Want.FINGERPRINT:
            return Answer(fingerprint=await self._files.fingerprint_folder(folder)), ""
        path = opened.enter_context(self._files.open_folder(folder))
        if request.wants is Want.SIZE:
            return Answer(size_bytes=await self._files.size(path)), ""
        at = self._clock.wall()
        if not request.is_final:
            await self._files.sync(path)
        return Answer(at=at), path

    async def receive_folder(
        self, move: Operation, address: str, folder: str, progress: Progress
    ) -> None:
        """Stage a copy of one host folder, if this node needs one.  Raises SwarmError or OSError."""
        request = Ask(run=move.run, folder=folder, is_final=move.phase is Phase.OFFLINE)

        async def ask(wants: Want) -> Answer:
            async with self._send_request(move, address, replace(request, wants=wants)) as (_, got):
                return got

        kind = (await ask(Want.KIND)).kind
        if kind not in (FolderKind.SPECIAL, FolderKind.SHARED):  # those are meant to be shared
            await self.folders.check_unused(folder, None)
        if not (request.is_final and await self.folders.is_staged(move, folder)):
            if await self._has_folder(folder, kind, lambda: ask(Want.FINGERPRINT)):
                await self.folders.leave(move, folder)
                return
            _check_copyable(move, folder, kind)
            await self.folders.check_replaceable(move, folder)
            await self.folders.stage(move, folder, (await ask(Want.SIZE)).size_bytes)
        await self.folders.check_confined(folder)
        with self.folders.open_staged(move, folder) as path:
            await self.receive(move, address, request, path, progress)
        if not request.is_final:  # the data may have grown during the copy
            await self.folders.check_room(move, folder, 0)

    async def _has_folder(
        self, folder: str, kind: FolderKind, ask_fingerprint: Callable[[], Awaitable[Answer]]
    ) -> bool:
        """Return whether the task would find here what it has on its home, where the path is `kind`."""
        if kind is FolderKind.SPECIAL:
            return True
        own_kind = await self._files.inspect_folder(folder)
        if kind is FolderKind.MISSING:
            return own_kind is not FolderKind.FILLED
        if kind is FolderKind.SHARED:
            return own_kind is FolderKind.SHARED
        if kind is FolderKind.EMPTY or own_kind not in (kind, FolderKind.SHARED):
            return False
        fingerprint = (await ask_fingerprint()).fingerprint
        return fingerprint == await self._files.fingerprint_folder(folder)

    async def size(self, move: Operation, address: str) -> int:
        """Ask the slot's home for the size of its volumes in bytes.  Raises SwarmError."""
        self._files.check_programs()
        async with self._send_request(move, address, Ask(run=move.run)) as (_, answer):
            return answer.size_bytes

    async def list_unmarked(self, move: Operation, address: str) -> tuple[str, ...]:
        """Ask the slot's home for `LocalVolumes.list_unmarked`.  Raises SwarmError."""
        request = Ask(run=move.run, lists_unmarked=True)
        async with self._send_request(move, address, request) as (_, answer):
            return answer.unmarked

    async def receive(
        self, move: Operation, address: str, ask: Ask, path: str, progress: Progress
    ) -> None:
        """Copy one volume into `path`.  Raises SwarmError or OSError."""
        async with self._send_request(move, address, ask) as (connection, answer):
            live_since = None if ask.is_final else answer.at
            await self._files.receive(path, connection, progress, live_since=live_since)

    @contextlib.asynccontextmanager
    async def _send_request(
        self, move: Operation, address: str, request: Ask
    ) -> AsyncIterator[tuple[Connection, Answer]]:
        """Send a request to the slot's home, and yield the connection and its answer."""
        connection = await self._peers.dial(address, methods.VOLUME, node_id=move.source)
        try:
            connection.send(pack(request))
            answer = unpack(await connection.receive(), Answer)
            if answer.error:
                raise PreconditionError(f"the data's home refuses: {answer.error}")
            yield connection, answer
        except ConnectionError as error:
            raise UnavailableError(f"the connection to the data's home broke: {error}") from error
        finally:
            connection.close()


def _check_copyable(move: Operation, folder: str, kind: FolderKind) -> None:
    """Raise unless the home has a folder at this path."""
    remedies = {
        FolderKind.FILE: "copy it to this node with its owner and mode, or mount its folder instead",
        FolderKind.SHARED: "mount that on this node too",
        FolderKind.MISSING: "move the folder of that name away on this node",
    }
    if kind in remedies:
        raise PreconditionError(
            f"{folder} is {kind} on the home of {move.subject}, and differs here: {remedies[kind]}"
        )
