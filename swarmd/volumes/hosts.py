"""Both ends of the call with which a manager prepares a node for backups and mirrors.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  A manager sends a
`HostRequest` with `ask_host`, and the node answers it in `answer_host`.  The node can measure its
disk and its volumes, test its access to a backup repository, and create or enlarge its pool.
"""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec

from swarmd.errors import PreconditionError, SwarmError
from swarmd.model.node import Node
from swarmd.model.storage.pool_growth import choose_first_size, choose_requested_size
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.meters import DiskSpace
from swarmd.ports.pool import Pool, PoolInfo, PoolMaker
from swarmd.ports.volumes import Repository
from swarmd.volumes.mirrors.pool import NO_POOL
from swarmd.wire.packed import pack, unpack

#: Without a timeout, restic would retry for many minutes.
_REPOSITORY_TIMEOUT_S: Seconds = 40.0
#: This is long because formatting a device discards all its blocks.
CALL_TIMEOUT_S: Seconds = 300.0


class HostRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What a node is to check, or to make."""

    repository: Repository | None = None
    #: the names of the volumes to measure
    volumes: Sequence[str] = ()
    #: Create the pool on `device`, or in a file of `size_bytes`, or else in a file that grows.
    creates_pool: bool = False
    device: str = ""
    size_bytes: int = 0
    #: Enlarge the pool to `size_bytes`, or else as far as it needs.
    grows_pool: bool = False


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A node's answer to a `HostRequest`."""

    disk: DiskSpace = DiskSpace()
    pool: PoolInfo | None = None
    device_bytes: int = 0
    sizes: Mapping[str, int] = {}
    #: why the node could not create or enlarge a pool
    pool_problem: str = ""
    #: why the node cannot use the repository
    repository_problem: str = ""
    has_pool_grown: bool = False


async def ask_host(
    ports: Ports, identity: Identity, peers: ConnectionPool, node: Node, request: HostRequest
) -> HostFacts:
    """Send the request to a node, which may be this one, and return its answer.

    Raises SwarmError.
    """
    if node.id == identity.node_id:
        return unpack(await answer_host(ports, Peer(), pack(request)), HostFacts)
    link = await peers.to_node(node, identity.advertise_address)
    answer = await link.call(methods.PREPARE_HOST, pack(request), timeout_s=CALL_TIMEOUT_S)
    return unpack(answer, HostFacts)


async def answer_host(ports: Ports, _peer: Peer, payload: bytes) -> bytes:
    """Answer a `HostRequest` with `HostFacts`.  Raises SwarmError."""
    request = unpack(payload, HostRequest)
    try:
        facts = await _prepare_pool(ports, request)
        sizes = {
            volume.name: await ports.volume_files.size(volume.path)
            for volume in await ports.engine.list_volumes()
            if volume.name in request.volumes and not volume.options
        }
    except OSError as error:
        raise PreconditionError(f"could not read the engine's disk: {error}") from error
    try:
        if request.repository:
            await count_backups(ports, request.repository)
    except SwarmError as error:
        facts = msgspec.structs.replace(facts, repository_problem=str(error))
    return pack(msgspec.structs.replace(facts, sizes=sizes))


async def _prepare_pool(ports: Ports, request: HostRequest) -> HostFacts:
    engine_root = (await ports.engine.info()).root_dir
    disk = await ports.meters.disk(engine_root)
    if not (ports.pool and ports.pool_maker):
        return HostFacts(disk=disk, pool_problem="its swarmd mirrors nothing")
    if request.grows_pool:
        try:
            return await _grow_pool(
                ports.pool, ports.pool_maker, engine_root, request.size_bytes or None
            )
        except (SwarmError, OSError) as error:
            return HostFacts(disk=disk, pool_problem=str(error))
    if pool := await ports.pool.inspect(engine_root):
        return HostFacts(disk=disk, pool=pool, pool_problem=pool.problem)
    try:
        device_bytes = await ports.pool_maker.check(engine_root, request.device)
        if request.creates_pool:
            grows = not (request.device or request.size_bytes)
            size = choose_first_size(disk) if grows else request.size_bytes
            await ports.pool_maker.create(engine_root, request.device, size, grows=grows)
    except (SwarmError, OSError) as error:
        return HostFacts(disk=disk, pool_problem=str(error))
    return HostFacts(disk=disk, device_bytes=device_bytes)


async def _grow_pool(pool: Pool, maker: PoolMaker, root: str, size_bytes: int | None) -> HostFacts:
    before = await pool.inspect(root)
    if before is None:
        raise PreconditionError(NO_POOL)
    if before.problem:
        raise PreconditionError(before.problem)
    size = choose_requested_size(before, size_bytes)
    await maker.grow(root, size)
    after = await pool.inspect(root) or before
    if before.file:
        has_grown = size != before.file.size_bytes or bool(before.file.unfinished_bytes)
        return HostFacts(pool=after, has_pool_grown=has_grown)
    if after.space.total_bytes <= before.space.total_bytes:
        raise PreconditionError("it fills its device already: enlarge that first")
    return HostFacts(pool=after, has_pool_grown=True)


async def count_backups(ports: Ports, repository: Repository) -> int:
    """Count the snapshots in a repository, which need not exist.  Raises SwarmError."""
    try:
        async with asyncio.timeout(_REPOSITORY_TIMEOUT_S):
            return len(await ports.archive.snapshots(repository, skips_unreadable=True))
    except TimeoutError:
        raise PreconditionError("it does not answer: check its address and its keys") from None
    except OSError as error:
        raise PreconditionError(str(error)) from error
