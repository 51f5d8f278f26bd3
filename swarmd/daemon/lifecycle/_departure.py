"""Asks the leader what becomes of this node's data, before the node leaves the swarm."""

import asyncio
import logging
from collections.abc import Callable

from swarmd.daemon.standing import explain_refusal
from swarmd.errors import ErrorCode, SwarmError, UnavailableError
from swarmd.model.settings import is_sticky
from swarmd.model.storage.volumes import home_slot
from swarmd.node.node import Node
from swarmd.peers import methods
from swarmd.ports import Seconds
from swarmd.volumes.messages import Departure
from swarmd.wire.packed import unpack

log = logging.getLogger(__name__)

#: Longer than an election.
_LEADER_TIMEOUT_S: Seconds = 10.0
_POLL_INTERVAL_S: Seconds = 0.5


async def depart(get_node: Callable[[], Node | None], run: str) -> Departure:
    """See `api.docker.swarm.Depart`."""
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
        departure = _judge_alone(node, str(error))
    for warning in departure.warnings if run else ():
        log.warning("data stays behind as this node leaves", extra={"reason": warning})
    return departure


def _may_have_data(node: Node) -> bool:
    session = node.session
    return bool(_list_running_slots(node) or (session and (session.homes or session.mirrors)))


def _list_running_slots(node: Node) -> list[str]:
    tasks = (local for local in node.agent.tasks() if local.is_wanted)
    slots = {
        home_slot(local.spec.labels, local.spec.name, local.task.slot)
        for local in tasks
        if is_sticky(local.spec.labels)
    }
    return [f"{service}.{number}" for service, number in sorted(slots)]


async def _ask_leader(node: Node, run: str) -> Departure:
    """Raises UnavailableError if no leader answers in time, or if it is too old."""
    try:
        async with asyncio.timeout(_LEADER_TIMEOUT_S):
            while True:
                try:
                    if leader := node.manager_picker.leader:
                        answer = await node.links.call(
                            leader, methods.DEPART, run.encode(), timeout_s=_LEADER_TIMEOUT_S / 2
                        )
                        return unpack(answer, Departure)
                except (SwarmError, ConnectionError) as error:
                    if isinstance(error, SwarmError) and error.code is ErrorCode.UNKNOWN_CALL:
                        raise UnavailableError("the leader runs an older swarmd") from error
                await asyncio.sleep(_POLL_INTERVAL_S)
    except TimeoutError as error:
        raise UnavailableError("no leader answers") from error


def _judge_alone(node: Node, reason: str) -> Departure:
    """The outcome by this node's own tasks, since the leader could not be asked."""
    if not (names := ", ".join(_list_running_slots(node))):
        return Departure()
    risk = "a fail-over would go on without the latest writes"
    return Departure(
        refusal=f"This node has the data of {names}, and {reason}. If the swarm works, move that "
        f"first. With --force, it stays in this host's volumes, and {risk}.",
        warnings=(f"{reason}, so the data of {names} stays in this host's volumes, and {risk}",),
    )
