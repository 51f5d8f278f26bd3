"""Both ends of the calls with which a manager lists, inspects or removes a node's volumes.

Each request has three parts here: a public method that a manager calls, an `_answer_*` handler that
runs on the asked node, and a `_*_local_*` method that does the work.  If the manager itself is the
asked node, it does the work directly.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from http import HTTPStatus

import msgspec

from swarmd.agent.folders.local import LocalFolders
from swarmd.errors import ConflictError, EngineError, ErrorCode, SwarmError, UnavailableError
from swarmd.model.ids import NodeID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.storage.merge import FolderQuery, FolderState
from swarmd.model.storage.written import ANONYMOUS
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Connection, Engine, Peer, Seconds, Volume
from swarmd.ports.engine import Writer
from swarmd.ports.trees import Entry
from swarmd.ports.volumes import VolumeFiles
from swarmd.store.view import View
from swarmd.volumes import archives
from swarmd.volumes.anonymous import NameOrder, name_volume, was_named
from swarmd.wire.container import CLUSTER_LABEL
from swarmd.wire.packed import pack, unpack

#: The engine reads every directory to measure a volume.  After this time, sizes are left out.
MEASURE_S: Seconds = 15.0
#: The longest wait for one node.
_NODE_TIMEOUT_S: Seconds = MEASURE_S + 10
#: The longest wait for all nodes together.
_COLLECT_TIMEOUT_S: Seconds = 60.0
#: This is long because the engine deletes each file before it answers.
_REMOVE_TIMEOUT_S: Seconds = 600.0
#: This is long because the node reads each file in question.
_FOLDER_TIMEOUT_S: Seconds = 600.0
#: This is short because `swarmd status` waits for the nodes' lists of writers.
_WRITERS_TIMEOUT_S: Seconds = 3.0


class VolumeReports:
    """Serves managers' requests about this node's volumes, and sends them to other nodes."""

    def __init__(
        self,
        engine: Engine,
        identity: Callable[[], Identity],
        peers: ConnectionPool,
        files: VolumeFiles | None = None,
        remove: Callable[[str], Awaitable[None]] | None = None,
        list_slots: Callable[[], Awaitable[Sequence[str]]] | None = None,
    ) -> None:
        self._list_slots = list_slots
        self._engine = engine
        self._identity = identity
        self._peers = peers
        self._files = files
        self._remove = remove or engine.remove_volume
        #: Older engines refuse a second measurement at the same time.
        self._measuring = asyncio.Lock()

    def answers(self) -> Mapping[str, Callable[[Peer, bytes], Awaitable[bytes]]]:
        """Return the RPC handlers, by method name."""
        return {
            methods.VOLUMES: self.answer,
            methods.REMOVE_VOLUME: self._answer_removal,
            methods.RELEASE_VOLUME: self._answer_release,
            methods.NAME_VOLUME: self._answer_naming,
            methods.INSPECT_FOLDER: self._answer_folder,
            methods.WRITERS: self._answer_writers,
            methods.SNAPSHOT_SLOTS: self._answer_slots,
        }

    async def collect_snapshot_slots(self, view: View) -> dict[NodeID, Sequence[str]]:
        """Return the slots that have snapshots in the pool of each node that answers."""
        identity = self._identity()
        slots_by_node = dict[NodeID, Sequence[str]]()

        async def ask(node: Node) -> None:
            if not node.pool:
                slots_by_node[node.id] = ()
            elif node.id == identity.node_id:
                slots_by_node[node.id] = await self._list_local_slots()
            else:
                link = await self._peers.to_node(node, identity.advertise_address)
                answer = await link.call(methods.SNAPSHOT_SLOTS, b"", timeout_s=None)
                slots_by_node[node.id] = unpack(answer, list[str])

        await for_ready_nodes(view, ask, each_s=_NODE_TIMEOUT_S, all_s=_COLLECT_TIMEOUT_S)
        return slots_by_node

    async def _answer_slots(self, _peer: Peer, _payload: bytes) -> bytes:
        return pack(await self._list_local_slots())

    async def _list_local_slots(self) -> Sequence[str]:
        return await self._list_slots() if self._list_slots else ()

    async def connect_archive(self, node: Node, run: str) -> Connection:
        """Open the connection for the archive of a node's import or export.  Raises SwarmError."""
        return await archives.connect(self._peers, self._identity().advertise_address, node, run)

    async def name_volume(self, node: Node, order: NameOrder) -> str:
        """Have a node name a task's anonymous volume, and return the name.  Raises SwarmError."""
        identity = self._identity()
        if node.id == identity.node_id:
            return await self._name_local_volume(order)
        link = await self._peers.to_node(node, identity.advertise_address)
        return unpack(
            await link.call(methods.NAME_VOLUME, pack(order), timeout_s=_NODE_TIMEOUT_S), str
        )

    async def _answer_naming(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(await self._name_local_volume(unpack(payload, NameOrder)))

    async def _name_local_volume(self, order: NameOrder) -> str:
        assert self._files is not None
        try:
            return await name_volume(self._engine, self._files, order)
        except OSError as error:
            raise UnavailableError(
                f"volume {order.volume} stays as it is ({error}): check the engine's disk"
            ) from error

    async def inspect_folder(self, node: Node, name: str, query: FolderQuery) -> object:
        """Run `LocalFolders.inspect` on a node.  Raises SwarmError."""
        identity = self._identity()
        if node.id == identity.node_id:
            return await self._inspect_local_folder(name, query)
        link = await self._peers.to_node(node, identity.advertise_address)
        payload = pack((name, query))
        answer = await link.call(methods.INSPECT_FOLDER, payload, timeout_s=_FOLDER_TIMEOUT_S)
        return unpack(answer, dict[str, Entry]) if query.paths else unpack(answer, FolderState)

    async def _answer_folder(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(await self._inspect_local_folder(*unpack(payload, tuple[str, FolderQuery])))

    async def _inspect_local_folder(self, name: str, query: FolderQuery) -> object:
        assert self._files is not None
        return await LocalFolders(self._engine, self._files).inspect(name, query)

    async def release(self, node: Node, name: str) -> None:
        """Remove the containers of ended tasks that mount a node's volume."""
        identity = self._identity()
        if node.id == identity.node_id:
            await self._release_local_volume(name)
        else:
            link = await self._peers.to_node(node, identity.advertise_address)
            await link.call(methods.RELEASE_VOLUME, pack(name), timeout_s=_REMOVE_TIMEOUT_S)

    async def _answer_release(self, _peer: Peer, payload: bytes) -> bytes:
        await self._release_local_volume(unpack(payload, str))
        return b""

    async def _release_local_volume(self, name: str) -> None:
        """Remove the stopped task containers that mount the volume."""
        for volume in await self._engine.list_volumes():
            if volume.name != name:
                continue
            for container_name in volume.stopped:
                container = await self._engine.inspect_container(container_name)
                if (
                    container is not None
                    and container.status in ("created", "exited", "dead")
                    and TASK_ID_LABEL in container.labels
                    and container.labels.get(CLUSTER_LABEL) == self._identity().cluster_id
                ):
                    await self._engine.remove_container(container.id)

    async def _answer_removal(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(await self._remove_local_volume(unpack(payload, str)))

    async def _remove_local_volume(self, name: str) -> bool:
        """Remove a volume, and return False if a container still uses it."""
        try:
            await self._remove(name)
        except EngineError as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            return False
        return True

    async def remove(self, node: Node, name: str) -> None:
        """Remove a node's volume, if it exists.  Raises ConflictError while a container has it."""
        identity = self._identity()
        if node.id == identity.node_id:
            is_gone = await self._remove_local_volume(name)
        else:
            link = await self._peers.to_node(node, identity.advertise_address)
            answer = await link.call(methods.REMOVE_VOLUME, pack(name), timeout_s=_REMOVE_TIMEOUT_S)
            is_gone = unpack(answer, bool)
        if not is_gone:
            raise ConflictError(
                f"a container on {node.hostname} has volume {name}: remove it first"
            ).with_code(ErrorCode.VOLUME_IN_USE)

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer a request for this node's volumes.  The payload says whether to measure them."""
        return pack(await self._list_local_volumes(with_sizes=unpack(payload, bool)))

    async def _list_local_volumes(self, *, with_sizes: bool) -> Sequence[Volume]:
        volumes = [
            volume
            for volume in await self._engine.list_volumes()
            if not await self._was_named(volume)
        ]
        sizes: dict[str, int] = {}
        if with_sizes and volumes:
            with contextlib.suppress(SwarmError, OSError):  # the list shows missing sizes
                async with asyncio.timeout(MEASURE_S), self._measuring:
                    sizes = dict(await self._engine.volume_sizes())
                    for volume in volumes:  # of a mirrored volume, the engine sees only a link
                        if volume.link and self._files:
                            sizes.pop(volume.name, None)
                            sizes[volume.name] = await self._files.size(volume.path)
        return [
            msgspec.structs.replace(
                volume,
                labels={key: text for key, text in volume.labels.items() if key == NAMESPACE_LABEL},
                size_bytes=sizes.get(volume.name),
                stamp=await self._read_stamp(volume),
            )
            for volume in volumes
        ]

    async def _was_named(self, volume: Volume) -> bool:
        """Whether the engine lists an anonymous volume although its files have moved."""
        if self._files is None or not ANONYMOUS.fullmatch(volume.name):
            return False
        return await was_named(self._files, volume)

    async def _read_stamp(self, volume: Volume) -> bytes | None:
        if self._files and volume.driver == "local" and not volume.target:
            with contextlib.suppress(OSError):  # it then counts as not seen
                return await self._files.read_stamp(volume.mountpoint)
        return None

    async def collect(
        self, view: View, *, with_sizes: bool, timeout_s: Seconds = _COLLECT_TIMEOUT_S
    ) -> tuple[Mapping[NodeID, Sequence[Volume]], Mapping[NodeID, str]]:
        """Query all ready nodes, and return their volumes and the errors of those that refused."""
        by_node: dict[NodeID, Sequence[Volume]] = {}
        errors: dict[NodeID, str] = {}

        async def query_node(node: Node) -> None:
            try:
                by_node[node.id] = await self._list_node_volumes(node, with_sizes=with_sizes)
            except SwarmError as error:
                errors[node.id] = str(error)

        await for_ready_nodes(view, query_node, each_s=_NODE_TIMEOUT_S, all_s=timeout_s)
        return by_node, errors

    async def _list_node_volumes(self, node: Node, *, with_sizes: bool) -> Sequence[Volume]:
        identity = self._identity()
        if node.id == identity.node_id:
            return await self._list_local_volumes(with_sizes=with_sizes)
        link = await self._peers.to_node(node, identity.advertise_address)
        answer = await link.call(methods.VOLUMES, pack(with_sizes), timeout_s=None)
        return unpack(answer, list[Volume])

    async def _answer_writers(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(await self._list_local_writers(with_stopped=unpack(payload, bool)))

    async def _list_local_writers(self, *, with_stopped: bool) -> Sequence[Writer]:
        return await self._engine.list_writers(
            self._identity().cluster_id, with_stopped=with_stopped
        )

    async def collect_writers(
        self, view: View, node_ids: Collection[NodeID], *, with_stopped: bool = False
    ) -> Mapping[NodeID, Sequence[Writer]]:
        """Ask these nodes for their containers that write to volumes or host paths.

        See `Engine.list_writers`.  Nodes that do not answer are left out.
        """
        by_node: dict[NodeID, Sequence[Writer]] = {}
        identity = self._identity()

        async def query_node(node: Node) -> None:
            if node.id not in node_ids:
                return
            if node.id == identity.node_id:
                by_node[node.id] = await self._list_local_writers(with_stopped=with_stopped)
            else:
                link = await self._peers.to_node(node, identity.advertise_address)
                answer = await link.call(methods.WRITERS, pack(with_stopped), timeout_s=None)
                by_node[node.id] = unpack(answer, list[Writer])

        timeout_s = _NODE_TIMEOUT_S if with_stopped else _WRITERS_TIMEOUT_S
        await for_ready_nodes(view, query_node, each_s=timeout_s, all_s=2 * timeout_s)
        return by_node
