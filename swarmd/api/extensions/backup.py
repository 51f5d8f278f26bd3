"""`POST /swarmd/backup` and `/swarmd/restore`: export and restore a swarm's state.

The body is an unencrypted `wire.backup_state.State`; the client encrypts it.  A client that may POST here
already has root access on every node.  Backup is not a GET, because proxies of Docker's socket
allow GET for read-only monitors.  The query of a restore gives the new manager's addresses
(`listen-addr`, `advertise-addr`, `data-path-addr`), as in `swarm init`.
"""

from collections.abc import Mapping
from typing import Protocol

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.errors import BadRequestError, WireError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.cluster import ClusterSpec
from swarmd.model.ids import NodeID
from swarmd.model.node_steps import advise_continuing_alone, advise_restoring_swarm
from swarmd.peers.identity import SET_STATE_ASIDE
from swarmd.wire.backup_state import State
from swarmd.wire.packed import pack, unpack
from swarmd.wire.swarm import InitRequest

_IN_SWARM = Advice(
    "this node is part of a swarm",
    (
        advise_continuing_alone("go on without a backup, with a manager that is left"),
        advise_restoring_swarm("restore the backup on a host that is in no swarm"),
        chain_steps(
            NextStep(f"or stop swarmd on this host, {SET_STATE_ASIDE}, and start it"),
            advise_restoring_swarm(
                "restore the backup here, where the containers keep running", host=""
            ),
        ),
    ),
)


class Keeping(Protocol):
    """Exports and restores a swarm's state.  The daemon implements it."""

    async def backup(self) -> State:
        """Export this manager's state.  Raises NotManagerError, or NoLeaderError if it is empty."""
        ...

    async def restore(self, state: State, request: InitRequest, *, force: bool = False) -> NodeID:
        """Restore the swarm from `state`, and return once this node is its leader.

        Without `force`, that is refused while a manager of that swarm answers.
        """
        ...

    @property
    def is_in_swarm(self) -> bool:
        """Whether this node is in a swarm."""
        ...


class Backups:
    """Handlers for backup and restore."""

    def __init__(self, keeping: Keeping) -> None:
        self._keeping = keeping

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"backup": self.backup, "restore": self.restore}

    async def backup(self, _request: Request) -> Response:
        """Respond with this manager's state in binary form."""
        headers = {"Content-Type": "application/octet-stream"}
        return Response(headers=headers, body=pack(await self._keeping.backup()))

    async def restore(self, request: Request) -> Response:
        """Restore the swarm from the request's body, and respond with this node's id."""
        if self._keeping.is_in_swarm:
            raise BadRequestError.from_advice(_IN_SWARM)
        init_request = InitRequest(
            listen_addr=request.query.get("listen-addr", ""),
            advertise_addr=request.query.get("advertise-addr", ""),
            data_path_addr=request.query.get("data-path-addr", ""),
            # This spec is a placeholder, because the state has the swarm's settings.
            spec=ClusterSpec(name="default", labels={}),
        )
        try:
            state = unpack(request.body, State)
        except WireError as error:
            raise BadRequestError(f"this is not a valid swarm state: {error}") from error
        force = request.flag("force")
        return respond.json(await self._keeping.restore(state, init_request, force=force))
