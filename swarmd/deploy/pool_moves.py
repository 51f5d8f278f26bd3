"""Waits while the volumes of a newly mirrored service move into their node's pool.

The *pool* is the btrfs file system in which a node keeps mirrored volumes.  The move stops the
service once.
"""

import functools
from collections.abc import Collection, Mapping

from swarmd.client.http import Client, Json
from swarmd.client.operations import OPERATIONS
from swarmd.client.polling import Deadline, poll, retry
from swarmd.compose import api
from swarmd.deploy.messages import Messages
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.storage.volumes import MIRROR

#: How long to wait for a new mirror to report that its volumes need a move.  The mirror's first
#: synchronization detects that at once, so a synchronization that takes longer is already copying,
#: and needs no move.
_DECISION_TIMEOUT_S = 15.0
#: How long to wait for a move to begin.  The leader begins a move once the service's tasks have
#: been ready for a minute.
_BEGIN_TIMEOUT_S = 180.0
_OUTAGE_ADVICE = "The move into the pool goes on without this command: see `swarmd volume ps`"


class PoolMoves:
    """Tracks the moves that one deployment causes.  Create it before the deployment is sent."""

    def __init__(
        self,
        client: Client,
        before: Mapping[str, api.ServiceSpec],
        after: Mapping[str, api.ServiceSpec],
    ) -> None:
        self._fetch_operations = functools.partial(client.get, OPERATIONS)
        self._newly_mirrored = _list_mirrored(after) - _list_mirrored(before)
        earlier = retry(self._fetch_operations)["Operations"] if self._newly_mirrored else ()
        self._earlier_ids = {operation["ID"] for operation in earlier}

    def wait(self, messages: Messages, deadline: Deadline) -> bool:
        """Wait for the moves, and return whether there were any.  Raises PreconditionError."""
        if not self._newly_mirrored:
            return False
        decision_deadline = Deadline(_DECISION_TIMEOUT_S)
        begin_deadline = Deadline(_BEGIN_TIMEOUT_S)
        show_once = functools.cache(messages.progress)
        for response in poll(self._fetch_operations, interval_s=0.5, advice=_OUTAGE_ADVICE):
            moves = self._read_moves(response)
            moving = [name for name, move in moves.items() if move["Phase"] != "done"]
            mirrors = self._index_by_slot(response.get("Mirrors", ()))
            unsynced = {
                name: mirror
                for name, mirror in mirrors.items()
                if mirror["Node"] and not mirror["Time"] and name not in moves
            }
            awaiting_move = [name for name, mirror in unsynced.items() if mirror.get("NeedsMove")]
            for name in awaiting_move:
                show_once(f"The data of {name} moves into the pool once it has run for a minute")
            for name in moving:
                show_once(f"Moving the data of {name} into the pool, with one short stop")
                begin_deadline = Deadline(_BEGIN_TIMEOUT_S)
            undecided = unsynced or self._index_by_slot(response["Homes"]).keys() - mirrors.keys()
            may_need_move = undecided and not decision_deadline.has_passed
            if not (moving or awaiting_move or may_need_move):
                break
            if (moving or awaiting_move) and (deadline.has_passed or begin_deadline.has_passed):
                raise PreconditionError(
                    f"the services are deployed, but {', '.join(moving or awaiting_move)} has yet to stop for "
                    "the move into the pool: see `swarmd status`"
                )
        return bool(moves)

    def _index_by_slot(self, entries: Collection[Json]) -> dict[str, Json]:
        return {
            entry["Slot"]: entry
            for entry in entries
            if entry["Slot"].rpartition(".")[0] in self._newly_mirrored
        }

    def _read_moves(self, response: Json) -> dict[str, Json]:
        new_operations = (
            entry for entry in response["Operations"] if entry["ID"] not in self._earlier_ids
        )
        moves = self._index_by_slot(
            [entry for entry in new_operations if entry["Action"] == "move"]
        )
        for name, move in moves.items():
            if move["Phase"] == "failed":
                raise PreconditionError(
                    one_line(
                        f"the services are deployed, but {name} has no mirror, because its data did "
                        f"not move into the pool ({move['Text']}): see `swarmd status`"
                    )
                )
        return moves


def _list_mirrored(specs: Mapping[str, api.ServiceSpec]) -> set[str]:
    return {name for name, spec in specs.items() if spec["Labels"].get(MIRROR)}
