"""Transfers leadership, on an operator's request or before the leader's daemon stops.

The followers need not wait for an election timeout, so the swarm accepts changes again after one
election round.  Meanwhile writes fail with "no leader", and the forwarding manager retries them
(`api.leader`).
"""

import asyncio
import logging

from swarmd.daemon.node_runner import NodeRunner
from swarmd.errors import (
    ConflictError,
    NoLeaderError,
    NotFoundError,
    PreconditionError,
    SwarmError,
    UnavailableError,
)
from swarmd.model.ids import NodeID
from swarmd.ports import Seconds
from swarmd.raft.interface import NotLeaderError, RaftID
from swarmd.store.find import managers_of
lazy from swarmd.manager.manager import Manager

log = logging.getLogger(__name__)

#: The longest wait for the next leader to appear.  Elections take a few tenths of a second.
KNOWN_S: Seconds = 2.0
#: The time limit of the transfer when the daemon stops, so that restarts stay quick.
STOPPING_S: Seconds = 1.5


async def hand_over(runner: NodeRunner, to: NodeID | None = None) -> NodeID:
    """Transfer leadership to `to`, or to the most up-to-date manager; return the new leader.

    Raises NoLeaderError if this node is not the leader, or if there is none afterwards.  Raises
    ConflictError with the reason if this node remains the leader.
    """
    manager = _get_leading_manager(runner)
    managers = managers_of(manager.store.view())
    target = next((RaftID(entry.raft_id) for entry in managers if entry.node_id == to), None)
    if to is not None and target is None:
        raise ConflictError("it is not a manager")
    try:
        await manager.raft.transfer(target or manager.choose_successor())
    except NotLeaderError as error:
        raise NoLeaderError from error
    except NotFoundError as error:
        raise ConflictError("it has no vote yet") from error
    except PreconditionError as error:
        raise ConflictError("no other manager can be reached") from error
    except UnavailableError as error:
        raise ConflictError("it did not take over in time") from error
    try:
        async with asyncio.timeout(KNOWN_S):
            await runner.until(lambda: _find_other_leader(manager) is not None)
    except TimeoutError as error:
        raise NoLeaderError from error
    leader = _find_other_leader(manager)
    log.info("handed leadership over", extra={"to": leader})
    return leader or NodeID("")


async def hand_over_before_the_end(runner: NodeRunner) -> None:
    """Try to transfer leadership before the daemon stops, if another manager can take it.

    This waits until the agent has a session with the new leader, so that the agent can announce its
    stop to that leader.
    """
    node = runner.node
    manager = node.manager if node is not None else None
    if node is None or manager is None or not manager.is_leader():
        return
    if len(manager.raft.status().members) < 2:
        return
    term = manager.raft.status().term
    try:
        async with asyncio.timeout(STOPPING_S):
            await hand_over(runner)
            await runner.until(lambda: node.session is not None and node.session.term > term)
    except (TimeoutError, SwarmError) as error:
        log.info("stopping without handing leadership over first", extra={"reason": str(error)})


def _get_leading_manager(runner: NodeRunner) -> Manager:
    manager = runner.node.manager if runner.node is not None else None
    if manager is None or not manager.is_leader():
        raise NoLeaderError
    return manager


def _find_other_leader(manager: Manager) -> NodeID | None:
    """Return the leader as far as this manager knows, or None if there is none or it is this one."""
    leader = manager.raft.leader
    if leader is None or manager.raft.leading_term() is not None:
        return None
    managers = managers_of(manager.store.glance())
    return next((entry.node_id for entry in managers if entry.raft_id == leader), None)
