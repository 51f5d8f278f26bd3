"""Keeps this node from working with a manager whose version is before 0.6.0.

No connection of those versions tells its feature level.  So the manager is asked a question that
came with 0.6.0, and an older one replies that it does not know the call.

A node asks only until a leader has told it that the swarm's level is at least `OLDEST_LEVEL`
(`Identity.swarm_level`).  From then on, the managers keep older ones out.
"""

import asyncio
import contextlib

from swarmd.errors import (
    ErrorCode,
    NotPermittedError,
    StateError,
    SwarmError,
    UnavailableError,
)
from swarmd.model.features import OLDEST_LEVEL, WAY_UP
from swarmd.model.node import Role
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import CONNECT_S, ConnectionPool
from swarmd.ports import Credentials, Network, Peer

#: It came with 0.6.0, and changes nothing.
_QUESTION = methods.FLOATING_STANDING


class MixtureError(NotPermittedError):
    """The other node runs a version before 0.6.0."""


def explain_mixture(who: str) -> str:
    """Return the refusal of a node that runs a version before 0.6.0."""
    return (
        f"{who} runs a swarmd before 0.6.0, which cannot share a swarm with this version. {WAY_UP}"
    )


async def check_manager(links: ConnectionPool, address: str) -> None:
    """Raise MixtureError if the manager there is too old, or UnavailableError if it is silent."""
    try:
        await links.call_once(address, _QUESTION, b"", timeout_s=CONNECT_S)
    except UnavailableError:
        raise
    except SwarmError as error:
        # Any other refusal shows that the manager knows the call.
        if error.code is ErrorCode.UNKNOWN_CALL:
            raise MixtureError(explain_mixture(f"the manager at {address}")) from None


async def check_known_managers(identity: Identity, network: Network) -> None:
    """Raise StateError if one of the node's managers answers, and is too old.

    The calls show no certificate, because a locked manager cannot read its key yet.
    """
    if identity.swarm_level >= OLDEST_LEVEL:
        return

    def judge(peer: Peer, _address: str, _node_id: str) -> None:
        if peer.cluster_id != identity.cluster_id or peer.role != Role.MANAGER:
            raise NotPermittedError("it is no manager of this swarm")

    links = ConnectionPool(network, lambda: Credentials(trusted=identity.trusted), judge)
    refusals: list[str] = []

    async def ask(address: str) -> None:
        with contextlib.suppress(UnavailableError):
            try:
                await check_manager(links, address)
            except MixtureError as error:
                refusals.append(str(error))

    async with asyncio.TaskGroup() as group:
        for manager in identity.managers:
            if manager.node_id != identity.node_id:
                group.create_task(ask(manager.address))
    if refusals:
        raise StateError(
            f"this host takes no part in its swarm, and leaves its containers as they are: "
            f"{min(refusals)}"
        )


class ManagerCheck:
    """Checks the managers that a running node calls, and remembers the last refusal."""

    def __init__(self, links: ConnectionPool) -> None:
        self._links = links
        #: The message about the last manager that was too old.
        self.refusal = ""

    async def check(self, address: str) -> None:
        """Raise UnavailableError unless the manager at `address` runs 0.6.0 or later."""
        try:
            await check_manager(self._links, address)
        except MixtureError as error:
            self.refusal = str(error)
            raise UnavailableError(self.refusal) from None
