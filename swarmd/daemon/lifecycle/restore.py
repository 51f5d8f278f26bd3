"""Restores a swarm from a backup, on a host that is not in a swarm.

The root of trust stays the same, so surviving nodes recognise their swarm when they get its address
(`manager.announce_leader`).  A host that runs containers of the swarm keeps its node id and adopts
them.  Any other host becomes a new node.
"""

import asyncio

import msgspec

from swarmd.ca.issue import facts_of_node
from swarmd.daemon.lifecycle._living_managers import check_swarm_is_lost
from swarmd.daemon.lifecycle.recover import has_begun
from swarmd.daemon.node_runner import READY_S, NodeRunner
from swarmd.errors import BadRequestError, SwarmError, UnavailableError, WireError
from swarmd.manager.recovery import alone, first_term, own_address
from swarmd.manager.signer import Signer
from swarmd.model.cluster import Cluster, to_logical_time
from swarmd.model.ids import NodeID, id_of
from swarmd.model.labels import NODE_ID_LABEL
from swarmd.model.node import Role
from swarmd.peers.addresses import Addresses
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.peers.sealed_keys import save
from swarmd.ports import Credentials, Engine, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.raft.journalfile import NoSpaceError
from swarmd.raft.recovery import begin_with
from swarmd.raft.seal import KeySealer
from swarmd.raft.storage import Storage
from swarmd.store.apply import restore
from swarmd.store.view import View
from swarmd.wire.backup_state import State
from swarmd.wire.container import CLUSTER_LABEL


async def begin(state: State, addresses: Addresses, runner: NodeRunner, *, force: bool) -> NodeID:
    """Restore the backup, and return once this node is the leader and only manager.

    Raises BadRequestError for a state that this version cannot read, and, without `force`, while
    a manager of the swarm answers.  Raises UnavailableError with no node and no files left.
    """
    try:
        view = restore(state.slices)
    except WireError as error:
        raise BadRequestError(f"this backup cannot be read: {error}") from error
    if view.cluster is None:
        raise BadRequestError("this backup holds no swarm")
    node_id = await _find_local_node_id(runner.ports.engine, view.cluster, view)
    node_id = node_id or _new_id(runner.ports)
    # A host without a clock battery may not know the time yet, so never go back before the backup.
    now = max(runner.ports.clock.wall(), view.time)
    identity = await _build_identity(node_id, view.cluster, addresses, runner.ports, now)
    if not force:
        await check_swarm_is_lost(view, identity, runner.ports.network)
    with runner.on_trial():
        try:
            runner.begin(await _save_with_state(identity, state, runner))
            async with asyncio.timeout(READY_S):
                await runner.until(lambda: has_begun(runner))
            node = runner.node
            assert node is not None
            await node.keep_for_good(msgspec.structs.replace(node.identity, is_founding=False))
        except (TimeoutError, SwarmError, OSError, NoSpaceError) as error:
            await runner.undo()
            reason = str(error) or "it took too long"
            raise UnavailableError(f"the swarm could not be restored: {reason}") from error
        except asyncio.CancelledError:
            await runner.undo()  # The client has gone away without learning of the swarm.
            raise
    return identity.node_id


def _new_id(ports: Ports) -> NodeID:
    return NodeID(id_of(ports.random.token(16)))


async def _find_local_node_id(engine: Engine, cluster: Cluster, view: View) -> NodeID | None:
    """Return the node whose containers are on this host, or None.  Raises EngineError."""
    for container_id in await engine.list_containers(f"{CLUSTER_LABEL}={cluster.id}"):
        container = await engine.inspect_container(container_id)
        node_id = container.labels.get(NODE_ID_LABEL, "") if container else ""
        if view.node(node_id) is not None:
            return NodeID(node_id)
    return None


async def _build_identity(
    node_id: NodeID, cluster: Cluster, addresses: Addresses, ports: Ports, now: Timestamp
) -> Identity:
    request, key = ports.crypto.new_request()
    identity = Identity(
        node_id=node_id,
        cluster_id=cluster.id,
        role=Role.MANAGER,
        certificate=await Signer(ports, Credentials).issue(
            request, facts_of_node(node_id, Role.MANAGER, cluster, now), cluster
        ),
        key=key,
        trusted=cluster.trusted,
        listen_address=addresses.listen,
        advertise_address=addresses.advertise,
        data_path_address=addresses.data_path,
        gossip_keys=cluster.gossip_keys,
        raft_key=ports.random.token(RAFT_KEY_BYTES),
        begun_at=cluster.begun_at,
        is_founding=True,
        lock=cluster.lock,
    )
    return alone(identity, to_logical_time(cluster, now))


async def _save_with_state(identity: Identity, state: State, runner: NodeRunner) -> Identity:
    """Save the identity, start a log from the backup, and return the identity with the log's id."""
    ports = runner.ports
    await save(identity, ports)
    sealer = KeySealer(ports.crypto, identity.raft_key)
    storage = Storage(ports.disk, sealer, ports.random, runner.settings.raft)
    raft_id = await begin_with(
        state.slices, state.index, first_term(identity), ports.disk, storage, ports.random
    )
    identity = msgspec.structs.replace(identity, raft_id=raft_id)
    return msgspec.structs.replace(identity, managers=(own_address(identity),))
