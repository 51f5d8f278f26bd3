"""Joins a swarm: a manager admits this node, which then starts.

The `NodeRunner` starts and stops the daemon's one node.  `begin` gets a certificate and starts the
node, and `await_joined` then waits until the node works.  If the node fails instead, `runner.undo`
stops the node and deletes its files, so that the user can try again.
"""

import asyncio
import contextlib

import msgspec

from swarmd.ca.authorize import AccessPolicy, authorize_server
from swarmd.ca.tokens import JoinToken, check_root, parse_token
from swarmd.daemon.lifecycle._tunnel_trial import try_tunnel
from swarmd.daemon.node_runner import READY_S, NodeRunner
from swarmd.defaults import TUNNEL_PORT
from swarmd.errors import (
    BadRequestError,
    ErrorCode,
    NoLeaderError,
    OutcomeUnknownError,
    PreconditionError,
    UnavailableError,
)
from swarmd.lib.redact import redacted
from swarmd.manager.ca_server import Issued, JoinCall
from swarmd.manager.join_tunnels import MeetCall
from swarmd.model.networking.dataplane import TunnelEnd
from swarmd.model.node import Availability, Role
from swarmd.node.node import Node
from swarmd.peers import methods
from swarmd.peers.addresses import Addresses, manager_address
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.peers.sealed_keys import save
from swarmd.peers.versions import check_manager
from swarmd.ports import Address, Credentials, Peer
from swarmd.ports.bundle import Ports
from swarmd.store.entry import FEATURE_LEVEL
from swarmd.wire.packed import pack, unpack
from swarmd.wire.swarm import JoinRequest

#: The timeout of each call to a manager, and also the time after which no retry begins.
JOIN_CALL_S = 15.0
#: The pause before managers that had no leader are asked again.
JOIN_AGAIN_S = 0.5
#: How long a join waits for a manager to try the advertised port.
_PORT_CHECK_S = 10.0
STILL_JOINING = (
    "Timeout was reached before node joined. The attempt to join the swarm will continue in the "
    'background. Use the "docker info" command to see the current swarm status of your node.'
)


class Joining(msgspec.Struct, frozen=True, kw_only=True):
    """What `swarm join` asks for."""

    remote_addresses: tuple[str, ...]
    token: str
    listen_address: Address
    advertise_address: Address
    data_path_address: str = ""
    availability: Availability = Availability.ACTIVE
    tunnel_port: int = TUNNEL_PORT

    def __repr__(self) -> str:
        return redacted(self, "token")


async def begin(request: JoinRequest, addresses: Addresses, runner: NodeRunner) -> Node:
    """Join the swarm and start the node.  Raises SwarmError, leaving no node and no files."""
    joining = Joining(
        remote_addresses=tuple(map(manager_address, request.remote_addrs)),
        token=request.join_token,
        listen_address=addresses.listen,
        advertise_address=addresses.advertise,
        data_path_address=addresses.data_path,
        availability=request.availability,
        tunnel_port=runner.settings.facts.tunnel_port,
    )
    identity = await join(joining, runner.ports)
    try:
        await save(identity, runner.ports)
    except OSError as error:
        await runner.undo()
        raise UnavailableError(f"this node could not join the swarm: {error}") from error
    return runner.begin(identity)


async def await_joined(node: Node, runner: NodeRunner) -> None:
    """Wait until the new node is active in the swarm, and check the port that it advertises.

    Raises UnavailableError.  The join is undone if the node stopped, but not on a timeout.
    """
    # Within `on_trial`, a failure of the node is passed to the client that waits here, and does not
    # end the daemon.
    with runner.on_trial():
        try:
            async with asyncio.timeout(READY_S):
                await runner.until(lambda: _has_joined(node, runner))
        except TimeoutError:
            # A manager gets no copy of the log unless the leader reaches it.
            problem = await _check_port(node)
            cause = f"\nThis node is not reached: {problem}" if problem else ""
            raise UnavailableError(STILL_JOINING + cause) from None
        except UnavailableError:
            # `changing` is the lock that is held while the node starts or stops.  Another request,
            # such as a leave, may have removed or replaced our node before we get it.
            async with runner.changing:
                if runner.node is node:
                    await runner.undo()
            raise
    await _check_port(node)  # A worker works all the same, and `docker info` has the warning.


async def _check_port(node: Node) -> str:
    """Return why the node is not found at its advertised port, or "" if nothing shows that."""
    with contextlib.suppress(TimeoutError):  # the node repeats the check by itself
        async with asyncio.timeout(_PORT_CHECK_S):
            await node.advertised_port.check()
    return node.advertised_port.problem


def _has_joined(node: Node, runner: NodeRunner) -> bool:
    return runner.has_session() and (node.identity.role is Role.WORKER or runner.is_manager)


async def join(joining: Joining, ports: Ports) -> Identity:
    """Ask each manager in turn to admit this node, and retry during a leader election.

    The request's key identifies it, so it is safe to repeat after a lost reply.  Raises
    BadRequestError for an invalid request, and otherwise the last manager's error.
    """
    if not joining.remote_addresses:
        raise BadRequestError("at least 1 RemoteAddr is required to join")
    if not joining.token:
        raise BadRequestError("A valid join token is necessary to join this cluster").with_code(
            ErrorCode.INVALID_JOIN_TOKEN
        )
    token = parse_token(joining.token)
    request, key = ports.crypto.new_request()
    call = JoinCall(
        token=joining.token,
        request=request,
        availability=joining.availability,
        data_path_address=joining.data_path_address,
        feature_level=FEATURE_LEVEL,
    )
    give_up_at = ports.clock.monotonic() + JOIN_CALL_S
    while True:
        is_worth_a_retry = False
        for address in joining.remote_addresses:
            try:
                issued = await _request_admission(address, call, token, joining.tunnel_port, ports)
            except UnavailableError as unavailable:
                error = unavailable
                is_worth_a_retry |= isinstance(error, NoLeaderError | OutcomeUnknownError)
            else:
                return _build_identity(joining, issued, key, ports)
        if not is_worth_a_retry or ports.clock.monotonic() >= give_up_at:
            raise error
        await asyncio.sleep(JOIN_AGAIN_S)


async def _request_admission(
    address: str, call: JoinCall, token: JoinToken, tunnel_port: int, ports: Ports
) -> Issued:
    unverified = ConnectionPool(ports.network, Credentials, _accept_any_server)
    answer = await unverified.call_once(address, methods.ROOT, b"", timeout_s=JOIN_CALL_S)
    root = answer.decode("ascii", "replace")
    check_root(token, root)
    verified = _links_to_manager(root, ports)
    await check_manager(verified, address)

    async def ask(call: JoinCall) -> Issued:
        answer = await verified.call_once(
            address, methods.JOIN, pack(call), timeout_s=JOIN_CALL_S, is_write=True
        )
        return unpack(answer, Issued)

    async def meet(key: str) -> TunnelEnd:
        request = MeetCall(
            token=call.token,
            public_key=key,
            port=tunnel_port,
            data_path_address=call.data_path_address,
        )
        answer = await verified.call_once(
            address, methods.MEET, pack(request), timeout_s=JOIN_CALL_S
        )
        return unpack(answer, TunnelEnd)

    try:
        return await ask(call)
    except PreconditionError as error:
        if error.code is not ErrorCode.TUNNEL_NEEDED:
            raise
    await try_tunnel(ports.kernel, tunnel_port, meet)
    return await ask(msgspec.structs.replace(call, has_tried_tunnel=True))


def _accept_any_server(_peer: Peer, _address: str, _node_id: str) -> None:
    """Accept any server, because the root that it returns is compared with the token."""


def _links_to_manager(root: str, ports: Ports) -> ConnectionPool:
    """Return a pool that connects only to managers under this root, so no one else sees the token."""

    def judge(peer: Peer, _address: str, node_id: str) -> None:
        # The token names the root and not the swarm, and several swarms may share a user's own
        # root.
        policy = AccessPolicy(rules=methods.RULES, cluster_id=peer.cluster_id)
        authorize_server(peer, policy, ports.clock.wall(), node_id=node_id)

    return ConnectionPool(ports.network, lambda: Credentials(trusted=root), judge)


def _build_identity(joining: Joining, issued: Issued, key: str, ports: Ports) -> Identity:
    return Identity(
        node_id=issued.node_id,
        cluster_id=issued.cluster_id,
        role=issued.role,
        certificate=issued.certificate,
        key=key,
        trusted=issued.trusted,
        listen_address=joining.listen_address,
        advertise_address=joining.advertise_address,
        data_path_address=joining.data_path_address,
        managers=issued.managers,
        gossip_keys=issued.gossip_keys,
        begun_at=issued.begun_at,
        swarm_level=issued.swarm_level,
        raft_key=ports.random.token(RAFT_KEY_BYTES),
        lock=issued.lock,
        availability=joining.availability,
    )
