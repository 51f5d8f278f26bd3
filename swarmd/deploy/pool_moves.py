"""Waits for the one stop that a new mirror causes: that of its volumes' move into the pool."""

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

#: A mirror's first round finds at once that a move is needed.  A longer one is copying.
_VERDICT_S = 15.0
#: The leader begins a move when the tasks have been ready for a minute.
_BEGIN_S = 180.0
_GOES_ON = "The move into the pool goes on without this command: see `swarmd volume ps`"


class PoolMoves:
    """The moves that one deployment causes.  Make it before that is sent."""

    def __init__(
        self,
        client: Client,
        before: Mapping[str, api.ServiceSpec],
        after: Mapping[str, api.ServiceSpec],
    ) -> None:
        self._fetch = functools.partial(client.get, OPERATIONS)
        self._services = _list_mirrored(after) - _list_mirrored(before)
        earlier = retry(self._fetch)["Operations"] if self._services else ()
        self._earlier_ids = {operation["ID"] for operation in earlier}

    def wait(self, messages: Messages, deadline: Deadline) -> bool:
        """Return whether anything has moved.  Raises PreconditionError."""
        if not self._services:
            return False
        verdict = Deadline(_VERDICT_S)
        begin = Deadline(_BEGIN_S)
        show_once = functools.cache(messages.progress)
        for listed in poll(self._fetch, interval_s=0.5, advice=_GOES_ON):
            moves = self._read_moves(listed)
            moving = [name for name, move in moves.items() if move["Phase"] != "done"]
            mirrors = self._select(listed.get("Mirrors", ()))
            new = {
                n: m for n, m in mirrors.items() if m["Node"] and not m["Time"] and n not in moves
            }
            due = [name for name, mirror in new.items() if mirror.get("NeedsMove")]
            for name in due:
                show_once(f"The data of {name} moves into the pool once it has run for a minute")
            for name in moving:
                show_once(f"Moving the data of {name} into the pool, with one short stop")
                begin = Deadline(_BEGIN_S)
            is_open = new or self._select(listed["Homes"]).keys() - mirrors.keys()
            if not (moving or due or (is_open and not verdict.has_passed)):
                break
            if (moving or due) and (deadline.has_passed or begin.has_passed):
                raise PreconditionError(
                    f"the services are deployed, but {', '.join(moving or due)} has yet to stop for "
                    "the move into the pool: see `swarmd status`"
                )
        return bool(moves)

    def _select(self, entries: Collection[Json]) -> dict[str, Json]:
        return {e["Slot"]: e for e in entries if e["Slot"].rpartition(".")[0] in self._services}

    def _read_moves(self, listed: Json) -> dict[str, Json]:
        new = (entry for entry in listed["Operations"] if entry["ID"] not in self._earlier_ids)
        moves = self._select([entry for entry in new if entry["Action"] == "move"])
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
