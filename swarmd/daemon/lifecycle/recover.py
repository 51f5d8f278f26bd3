"""`swarm init --force-new-cluster`: one manager continues after the others are lost.

The node restarts with the same node id, so its containers keep running.  Once the changed identity
(`node.json`) is on disk, the recovery cannot be undone.  If the daemon stops midway,
`manager.role_watcher` resumes the recovery at the next start.
"""

import asyncio

from swarmd.daemon.node_runner import READY_S, NodeRunner
from swarmd.defaults import LISTEN_ADDRESS
from swarmd.errors import BadRequestError, NotManagerError, SwarmError, UnavailableError
from swarmd.manager.manager import Manager
from swarmd.manager.recovery import alone
from swarmd.manager.role_watcher import go_on_alone
from swarmd.model.cluster import to_logical_time
from swarmd.model.ids import NodeID
from swarmd.model.node import Role
from swarmd.node.node import Node
from swarmd.peers.addresses import interfaces, resolve
from swarmd.peers.identity import Identity
from swarmd.peers.sealed_keys import save
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.errors import IS_STARTING, IS_WORKER, NOT_LOST_ADVICE, REMOVED_ADVICE
from swarmd.wire.swarm import InitRequest

#: The wait for the other managers to count as lost.  It is long enough to detect a host that lost
#: power, and to finish an election.
LOST_S: Seconds = 12.0
#: The interval between checks of whether the other managers are lost.
LOOK_S: Seconds = 0.25

_NO_VOTE_MESSAGE = (
    "this manager had not caught up with the others when they were lost: run this on another one, or "
    "restore a backup"
)
_STILL_RECOVERING_MESSAGE = (
    "the swarm is being recovered, and this manager is still reading its log. Recovery continues "
    'in the background: "docker node ls" answers when it is done'
)


async def begin(request: InitRequest, runner: NodeRunner) -> NodeID:
    """Recover the swarm, and return once this node is its leader and only manager.

    Raises NotManagerError, BadRequestError or UnavailableError without changing the swarm.  Also
    raises UnavailableError if the recovery times out.
    """
    node = runner.node
    assert node is not None
    manager = _manager_of(node)
    await _check_lost(manager)
    if node.agent.is_removed:
        # This manager hears no leader, but the swarm has one.  The workers would follow this
        # manager's older state.
        raise BadRequestError.from_advice(REMOVED_ADVICE)
    old_identity = await _apply_addresses(node.identity, request, runner.ports)
    # A host without a clock battery may not know the time yet, so use at least the store's time.
    now = max(runner.ports.clock.wall(), manager.store.now())
    new_epoch = to_logical_time(manager.store.glance().cluster, now)
    identity = alone(old_identity, new_epoch)  # This identity makes the node the only manager.
    with runner.on_trial():  # A failure of the node goes to the client, and the daemon stays up.
        await _restart_alone(old_identity, identity, runner)
        try:
            async with asyncio.timeout(READY_S):
                await runner.until(lambda: has_begun(runner))
        except TimeoutError:
            raise UnavailableError(_STILL_RECOVERING_MESSAGE) from None
    return identity.node_id


def _manager_of(node: Node) -> Manager:
    if node.identity.role is Role.WORKER:
        raise NotManagerError(IS_WORKER)
    if node.manager is None:
        raise NotManagerError(IS_STARTING)
    return node.manager


async def _check_lost(manager: Manager) -> None:
    """Wait until the other managers count as lost.

    Raises BadRequestError if the swarm could still have a leader after `LOST_S`.
    """
    if not manager.raft.status().is_voter:
        raise UnavailableError(_NO_VOTE_MESSAGE)
    try:
        async with asyncio.timeout(LOST_S):
            while not _is_lost(manager):  # noqa: ASYNC110  no event reports a lost link
                await asyncio.sleep(LOOK_S)
    except TimeoutError:
        raise BadRequestError.from_advice(NOT_LOST_ADVICE) from None


def _is_lost(manager: Manager) -> bool:
    """Whether this is the only voter, or it hears no leader and reaches too few to elect one."""
    voters = [member for member in manager.raft.status().members if member.is_voter]
    answering = sum(member.is_connected for member in voters)
    reaches_majority = 2 * answering > len(voters)
    return len(voters) == 1 or (not manager.raft.hears_leader and not reaches_majority)


async def _apply_addresses(identity: Identity, request: InitRequest, ports: Ports) -> Identity:
    """Return the identity with the addresses that the request gives.  Raises BadRequestError."""
    is_listen_given = request.listen_addr not in ("", LISTEN_ADDRESS)
    if not is_listen_given and not request.advertise_addr:
        return identity
    host_interfaces = interfaces(await ports.kernel.list_links())
    listen, advertise = resolve(
        request.listen_addr if is_listen_given else identity.listen_address,
        request.advertise_addr or identity.advertise_address,
        "",
        host_interfaces,
    )
    return identity.at(listen, advertise)


async def _restart_alone(old_identity: Identity, identity: Identity, runner: NodeRunner) -> None:
    """Stop the node, and start it as the only manager.

    On a failure, start the node with `old_identity` and raise UnavailableError.
    """
    try:
        await runner.end()
        await save(identity, runner.ports)
        await go_on_alone(identity, runner.ports, runner.settings.raft)
    except (SwarmError, OSError) as error:
        runner.begin(old_identity).keep(old_identity)
        raise UnavailableError(f"the swarm could not be recovered: {error}") from error
    except asyncio.CancelledError:
        # The client has gone away.  It is unknown how far the recovery got, so let it continue.
        runner.begin(identity).keep(identity)
        raise
    runner.begin(identity)


def has_begun(runner: NodeRunner) -> bool:
    """Whether this manager is the leader and the recovery is recorded.

    Raises UnavailableError if the node has stopped.
    """
    runner.check_running()
    node = runner.node
    assert node is not None
    manager = node.manager
    is_leader = manager is not None and manager.is_leader()
    return is_leader and not node.identity.is_beginning_anew
