"""Creates a swarm, for `swarm init`: its keys, its first records, and its first node.

In a *take-over*, the new swarm continues a swarm of Docker's, the *predecessor*, and keeps the
predecessor's cluster id and node id.  It then begins a new *epoch* (`Cluster.begun_at`), as a
recovered or restored swarm does, so that nodes can tell it from earlier swarms with those ids.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Sequence

import msgspec

from swarmd.api.writes.arrival import check_id
from swarmd.ca.issue import facts_of_node
from swarmd.ca.locks import KEY_BYTES, next_lock, parse_unlock_key
from swarmd.ca.tokens import SECRET_BYTES, new_secret
from swarmd.daemon.node_runner import READY_S, NodeRunner
from swarmd.dataplane.overlay.apply import look_at_host
from swarmd.dataplane.overlay.host_ranges import host_subnets
from swarmd.defaults import VXLAN_PORT
from swarmd.dispatcher.control.ipv6_pools import by_family
from swarmd.dispatcher.control.pools import ingress_subnet, network_length
from swarmd.errors import InvalidArgumentError, SwarmError, UnavailableError
from swarmd.manager.manager import Manager
from swarmd.model import node as records
from swarmd.model.cluster import DEFAULT_ADDR_POOL, Cluster, ClusterSpec, JoinSecrets, Lock
from swarmd.model.ids import ClusterID, NetworkID, NodeID, RequestID, id_from, id_of
from swarmd.model.network import IPAMConfig, Network, NetworkSpec
from swarmd.model.node import Availability, Member, NodeSpec, NodeStatus, Role, limit_availability
from swarmd.model.settings import read_encryption
from swarmd.model.spec import SECOND
from swarmd.node.node import Node
from swarmd.peers.addresses import Addresses
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.peers.sealed_keys import save
from swarmd.ports import Address, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.raft import identity as raft_identity
from swarmd.raft.seal import KeySealer
from swarmd.store.entry import FEATURE_LEVEL, Change, PutCluster, PutNetwork, PutNode
from swarmd.store.sequencer import Write
from swarmd.wire.swarm import InitRequest, Predecessor

GOSSIP_KEY_BYTES = 32
#: A new epoch is backdated by this much.  Certificates are dated only to the second, and a manager
#: would renew a certificate that seems older than the epoch.
_EPOCH_LEAD = 2 * SECOND

log = logging.getLogger(__name__)


class Founding(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a new swarm and its first node, from the request of `swarm init`."""

    spec: ClusterSpec
    listen_address: Address
    advertise_address: Address
    data_path_address: str = ""
    data_path_port: int = VXLAN_PORT
    availability: Availability = Availability.ACTIVE
    default_addr_pool: tuple[str, ...] = DEFAULT_ADDR_POOL
    subnet_size: int = 24
    predecessor: Predecessor | None = None


def found(
    founding: Founding, ports: Ports, own_root: tuple[str, str] | None = None
) -> tuple[Identity, Cluster]:
    """Found a swarm: return its first node's identity and its cluster record.  Nothing is written.

    Raises InvalidArgumentError if `own_root`, the user's own certificate and key, is unusable.
    """
    token = ports.random.token
    cluster_id = ClusterID(id_of(token(16)))
    node_id = NodeID(id_of(token(16)))
    predecessor = founding.predecessor
    if predecessor:
        check_id(predecessor.id)
        check_id(predecessor.node_id)
        cluster_id = ClusterID(predecessor.id)
        node_id = NodeID(predecessor.node_id)
    now = ports.clock.wall()
    crypto = ports.crypto
    root = crypto.own_root(*own_root, now) if own_root else crypto.new_root(cluster_id, now)
    root_certificate, root_key = root
    cluster = Cluster(
        id=cluster_id,
        spec=founding.spec,
        root_certificate=root_certificate,
        root_key=root_key,
        join_secrets=JoinSecrets(
            worker=new_secret(token(SECRET_BYTES)), manager=new_secret(token(SECRET_BYTES))
        ),
        gossip_keys=(token(GOSSIP_KEY_BYTES),),
        default_addr_pool=founding.default_addr_pool,
        subnet_size=founding.subnet_size,
        data_path_port=founding.data_path_port,
        feature_level=FEATURE_LEVEL,
        rotates_logs=True,
        enforced_encryption=read_encryption(founding.spec.labels),
        lock=next_lock(
            Lock(),
            is_wanted=founding.spec.encryption_config.auto_lock_managers,
            is_rotated=False,
            new_key=token(KEY_BYTES),
        ),
    )
    if predecessor:
        cluster = _inherit(cluster, predecessor, now)
    request, key = ports.crypto.new_request()
    facts = facts_of_node(node_id, Role.MANAGER, cluster, now)
    identity = Identity(
        node_id=node_id,
        cluster_id=cluster_id,
        role=Role.MANAGER,
        certificate=ports.crypto.issue(request, root, facts),
        key=key,
        trusted=root_certificate,
        listen_address=founding.listen_address,
        advertise_address=founding.advertise_address,
        data_path_address=founding.data_path_address,
        gossip_keys=cluster.gossip_keys,
        raft_key=token(RAFT_KEY_BYTES),
        is_founding=True,
        availability=founding.availability,
        lock=cluster.lock,
        begun_at=cluster.begun_at,
        swarm_level=cluster.feature_level,
    )
    return identity, cluster


def _inherit(cluster: Cluster, predecessor: Predecessor, now: Timestamp) -> Cluster:
    """Continue a Docker swarm that is taken over, with its unlock key.

    An earlier take-over may have used the same ids, so this swarm begins a new epoch, as a restored
    one does.
    """
    lock = cluster.lock
    if lock.key and predecessor.unlock_key:
        lock = msgspec.structs.replace(lock, key=parse_unlock_key(predecessor.unlock_key))
        if len(lock.key) != KEY_BYTES:
            raise InvalidArgumentError(f"an unlock key has {KEY_BYTES} bytes")
    begun_at = now - _EPOCH_LEAD
    return msgspec.structs.replace(cluster, lock=lock, begun_at=begun_at, is_arriving=True)


def genesis(
    identity: Identity, cluster: Cluster, taken: Collection[str], now: int
) -> Sequence[Change]:
    """Return the first entry of the log: the cluster, its first node, and the ingress network.

    The ingress network avoids the host's subnets (`taken`) if the address pool has room.  In a
    take-over it is left out, because the predecessor's ingress network is imported later.
    """
    member = Member(
        raft_id=identity.raft_id,
        address=identity.advertise_address,
        feature_level=FEATURE_LEVEL,
    )
    availability = limit_availability(cluster, identity.availability)
    node = records.Node(
        id=identity.node_id,
        spec=NodeSpec(labels={}, role=Role.MANAGER, availability=availability),
        status=NodeStatus(addr=identity.host, since=now),
        role=Role.MANAGER,
        member=member,
        certificate_expires_at=facts_of_node(
            identity.node_id, Role.MANAGER, cluster, now
        ).not_after,
    )
    if cluster.is_arriving:
        return [PutCluster(record=cluster), PutNode(record=node)]
    pools, _ = by_family(cluster.default_addr_pool)
    ingress = Network(
        id=NetworkID(id_from("ingress", cluster.id)),
        spec=NetworkSpec(
            name="ingress",
            labels={},
            ingress=True,
            ipam_configs=(IPAMConfig(subnet=ingress_subnet(pools, taken)),),
        ),
    )
    return [PutCluster(record=cluster), PutNode(record=node), PutNetwork(record=ingress)]


async def begin(request: InitRequest, addresses: Addresses, runner: NodeRunner) -> NodeID:
    """Start the first node of a new swarm, and return once it is the leader.

    Raises InvalidArgumentError or UnavailableError, with no node and no files left.
    """
    ipv4, ipv6 = by_family(request.default_addr_pool)
    pools = ipv4 or DEFAULT_ADDR_POOL
    founding = Founding(
        spec=request.spec,
        listen_address=addresses.listen,
        advertise_address=addresses.advertise,
        data_path_address=addresses.data_path,
        data_path_port=request.data_path_port or VXLAN_PORT,
        availability=request.availability,
        default_addr_pool=(*pools, *ipv6),
        subnet_size=network_length(pools, request.subnet_size or 24),
        predecessor=request.predecessor,
    )
    own_root = (request.root_certificate, request.root_key) if request.root_certificate else None
    identity, cluster = found(founding, runner.ports, own_root)
    name_servers = runner.settings.upstreams().needed
    subnets = host_subnets(await look_at_host(runner.ports.kernel, name_servers))
    with runner.on_trial():  # A failure of the node goes to the client, and the daemon stays up.
        try:
            identity = await _save_with_empty_log(identity, runner)
            node = runner.begin(identity)
            async with asyncio.timeout(READY_S):
                await _write_genesis(
                    node, lambda now: genesis(identity, cluster, subnets, now), runner
                )
            await node.keep_for_good(msgspec.structs.replace(node.identity, is_founding=False))
        except (TimeoutError, SwarmError, OSError) as error:
            await runner.undo()
            raise UnavailableError(f"the swarm could not be created: {error}") from error
        except asyncio.CancelledError:
            await runner.undo()  # The client has gone away without learning of the swarm.
            raise
    return identity.node_id


async def _save_with_empty_log(identity: Identity, runner: NodeRunner) -> Identity:
    """Save the identity, create an empty log, and return the identity with the log's id."""
    disk = runner.ports.disk
    random = runner.ports.random
    await save(identity, runner.ports)
    sealer = KeySealer(runner.ports.crypto, identity.raft_key)
    raft = runner.settings.raft
    raft_id = await disk.run(lambda: raft_identity.bootstrap(disk, sealer, random, raft))
    return msgspec.structs.replace(identity, raft_id=raft_id)


async def _write_genesis(
    node: Node, make_changes: Callable[[Timestamp], Sequence[Change]], runner: NodeRunner
) -> None:
    manager = await _wait_until_leader(node, runner)
    await manager.store.write(
        Write(
            request_id=RequestID(id_of(runner.ports.random.token(16))),
            principal="init",
            decide=lambda view, now: () if view.cluster else make_changes(now),
        )
    )


async def _wait_until_leader(node: Node, runner: NodeRunner) -> Manager:
    def leads() -> bool:
        runner.check_running()
        manager = node.manager
        return manager is not None and manager.is_leader()

    await runner.until(leads)
    assert node.manager is not None
    return node.manager


async def await_session(runner: NodeRunner) -> None:
    """Wait a limited time for the first node's session, so that it is usable after `init`."""
    try:
        async with asyncio.timeout(READY_S):
            await runner.until(runner.has_session)
    except TimeoutError:
        log.warning("swarm created, but this node is not ready yet")
