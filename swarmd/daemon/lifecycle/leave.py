"""Makes this node leave its swarm.

`depart` finds out what becomes of the replicas whose data is on this node.  `leave` notifies the
other nodes, stops this node, and removes the swarm's containers, networks and files from the host.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable

import msgspec

from swarmd.agent.loop import leave as agent_leave
from swarmd.daemon.lifecycle.transfer_leadership import hand_over
from swarmd.daemon.node_runner import NodeRunner
from swarmd.daemon.standing import explain_refusal
from swarmd.errors import EngineError, SwarmError, UnavailableError
from swarmd.gossip.keyring import KEY_BYTES
from swarmd.model.settings import is_sticky
from swarmd.model.storage.pool import SNAPSHOTS
from swarmd.model.storage.volumes import home_slot
from swarmd.node.node import Node
from swarmd.peers import methods
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.volumes.messages import Departure
from swarmd.volumes.mirrors.pool import LocalPool
from swarmd.volumes.mirrors.retention import Retention
from swarmd.wire.packed import unpack

log = logging.getLogger(__name__)

#: The timeout of each step that tells the other nodes of the leave.
RETIRE_CALL_S: Seconds = 5.0
#: The wait for a leader's answer, which is longer than an election.
_LEADER_TIMEOUT_S: Seconds = 10.0
_POLL_INTERVAL_S: Seconds = 0.5


async def depart(get_node: Callable[[], Node | None], run: str) -> Departure:
    """Return what becomes of this node's data if the node leaves; see `api.docker.swarm.Depart`.

    `run` is the id of a forced leave, which waits until the leader has moved the data that can be
    moved.  If `run` is "", nothing moves, and the result is only a forecast.
    """
    node = get_node()
    # A node that the others refuse can move nothing, and has to leave in order to join again.
    if node is None or explain_refusal(node) or not _may_have_data(node):
        return Departure()
    try:
        departure = await _ask_leader(node, run)
        while run and departure.moves:
            await asyncio.sleep(_POLL_INTERVAL_S)
            departure = await _ask_leader(node, run)
    except UnavailableError as error:
        departure = _assess_departure_locally(node, str(error))
    if run:
        for warning in departure.warnings:
            log.warning("data stays behind as this node leaves", extra={"reason": warning})
    return departure


def _may_have_data(node: Node) -> bool:
    session = node.session
    return bool(_list_running_slots(node) or (session and (session.homes or session.mirrors)))


def _list_running_slots(node: Node) -> list[str]:
    """Return the replicas that run here and are tied to their data, as names such as `db.1`."""
    tasks = (local for local in node.agent.tasks() if local.is_wanted)
    slots = {
        home_slot(local.spec.labels, local.spec.name, local.task.slot)
        for local in tasks
        if is_sticky(local.spec.labels) or local.task.copies
    }
    return [f"{service}.{number}" for service, number in sorted(slots)]


async def _ask_leader(node: Node, leave_id: str) -> Departure:
    """Ask the leader for the departure's state.

    Raises UnavailableError if no leader answers.
    """
    try:
        async with asyncio.timeout(_LEADER_TIMEOUT_S):
            while True:
                with contextlib.suppress(SwarmError, ConnectionError):
                    if leader := node.manager_picker.leader:
                        answer = await node.links.call(
                            leader,
                            methods.DEPART,
                            leave_id.encode(),
                            timeout_s=_LEADER_TIMEOUT_S / 2,
                        )
                        return unpack(answer, Departure)
                await asyncio.sleep(_POLL_INTERVAL_S)
    except TimeoutError as error:
        raise UnavailableError("no leader answers") from error


def _assess_departure_locally(node: Node, reason: str) -> Departure:
    """Assess the departure from this node's own tasks and mirrors, when no leader can be asked."""
    mirrors = node.session.mirrors if node.session else ()
    mirrored = (mirror.subject for mirror in mirrors if node.identity.node_id in mirror.node_ids)
    names = ", ".join(sorted({*_list_running_slots(node), *mirrored}))
    if not names:
        return Departure()
    risk = "a fail-over would go on without the latest writes"
    return Departure(
        refusal=f"This node has the data of {names}, and {reason}. If the swarm works, move that "
        f"first. With --force, it stays in this host's volumes, and {risk}.",
        warnings=(f"{reason}, so the data of {names} stays in this host's volumes, and {risk}",),
    )


async def leave(runner: NodeRunner) -> None:
    """Stop the node and remove what it created.

    Raises UnavailableError if the Docker Engine does not answer.
    """
    node = runner.node or _build_locked_node(runner)
    ports = runner.ports
    if node is None:
        return
    try:
        await ports.engine.info()
    except EngineError as error:
        raise UnavailableError(
            f"the node's containers cannot be removed: {error}; fix that, then leave again"
        ) from error
    if runner.locked is None:
        leader = await _say_goodbye(node, runner)
        if _is_needed_for_quorum(node):
            # Once this manager has stopped, the others could not commit its removal.
            await _retire(node, leader)
        await runner.end()
        await _retire(node, leader)
    # From here on there is no way back, because a node that is half removed is of no use.
    try:
        await _remove_leftovers(node, ports)
    finally:
        await runner.forget()


def _is_needed_for_quorum(node: Node) -> bool:
    """Whether the managers have a majority with this one's vote, and none without it."""
    if node.manager is None:
        return False
    status = node.manager.raft.status()
    if not status.is_voter:
        return False
    voters = [member for member in status.members if member.is_voter]
    connected = sum(member.is_connected for member in voters)
    majority = len(voters) // 2 + 1
    return connected == majority


def _build_locked_node(runner: NodeRunner) -> Node | None:
    """Build a node for a locked manager, or return None if it is not locked.

    That node never runs, and has a dummy gossip key.  It serves only to remove what the swarm has
    created on this machine.
    """
    if runner.locked is None:
        return None
    stand_in = msgspec.structs.replace(runner.locked, gossip_keys=(bytes(KEY_BYTES),))
    return Node(stand_in, runner.ports, runner.settings, runner.hooks)


async def _remove_leftovers(node: Node, ports: Ports) -> None:
    """Remove the swarm's containers, logs and networks, and log what cannot be removed."""
    await node.entrance.remove()
    cluster_id = node.identity.cluster_id
    try:
        await agent_leave(ports.engine, ports.disk, ports.memory_files, cluster_id)
    except (EngineError, OSError) as error:
        log.error(  # noqa: TRY400  no trace needed
            "could not remove some containers or networks of the swarm that this node left",
            extra={"reason": error},
        )
    try:
        await node.keeper.erase()
    except OSError as error:
        log.error("could not delete the kept logs", extra={"reason": error})  # noqa: TRY400
    await node.planes.remove()
    await _end_mirrors(ports)


async def _end_mirrors(ports: Ports) -> None:
    """Delete the snapshots of mirrored volumes from the pool, the btrfs file system that has them.

    Nothing would delete them after the node has left.  A last copy of data becomes a volume.
    """
    try:
        if pool := await LocalPool.find(ports):
            for subject in await pool.port.list_names(f"{pool.path}/{SNAPSHOTS}"):
                await Retention(ports, pool, subject).end(())
    except (SwarmError, OSError) as error:
        log.error("could not delete the pool's snapshots", extra={"reason": error})  # noqa: TRY400


async def _say_goodbye(node: Node, runner: NodeRunner) -> str:
    """Transfer leadership and notify the other nodes.  Return the leader's address, or ""."""
    try:
        async with asyncio.timeout(RETIRE_CALL_S):
            manager = node.manager
            if manager is not None and manager.is_leader():
                if len(manager.raft.status().members) < 2:
                    return ""
                await hand_over(runner)
            await node.goodbye()
            return manager.leader_address() if manager is not None else node.manager_picker.leader
    except (TimeoutError, SwarmError, ConnectionError) as error:
        log.info(
            "leaving although the other nodes could not be notified first",
            extra={"reason": str(error)},
        )
    return ""


async def _retire(node: Node, leader: str) -> None:
    """Tell the leader that this node leaves.  A failure is only logged: the leader will notice."""
    if not leader:
        return
    try:
        await node.links.call_once(leader, methods.RETIRE, b"", timeout_s=RETIRE_CALL_S)
    except (SwarmError, ConnectionError) as error:
        log.info("could not tell the leader that this node left", extra={"reason": str(error)})
