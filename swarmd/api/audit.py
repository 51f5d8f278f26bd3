"""Names the clients of the requests that can reveal secrets, and of refused ones, in the log and in the history.

The log always gets its line.  The history needs a leader, and a backup or an `exec` must work
without one.  So a failure to record is logged, and the request goes on.
"""

import asyncio
import logging
import re
from collections.abc import Callable
from http import HTTPStatus
from urllib.parse import unquote

import msgspec

from swarmd.api import respond
from swarmd.api.dispatch import RequestRouter
from swarmd.api.message import Request, Response
from swarmd.api.proxy.documents import answered
from swarmd.defaults import USER_HEADER
from swarmd.model.reason import Cause
from swarmd.ports import Seconds

log = logging.getLogger(__name__)

#: Route → what its client gets.
_ROUTES = {
    "backup": "a client took a backup",
    "backup_keys_reveal": "a client read the password of the backups",
    "secret_reveal": "a client read a generated secret",
    "swarm_unlock_key": "a client read the unlock key",
    "user_list": "a client read the users and their password hashes",
}
#: The console reads the users every few seconds.
_POLLED = "user_list"
#: The engine allows slashes in the name.
_OF_CONTAINER = re.compile(r"/containers/(.+)/(archive|attach|attach/ws|exec|export)", re.DOTALL)
#: A client that repeats itself is recorded once in this time, so that it evicts no other events.
_REPEAT_S: Seconds = 3600.0
#: The same for the commands of a token, which is a person's or a job's.
_REPEAT_OF_TOKEN_S: Seconds = 10.0
#: Of one caller's different refusals, the history gets this many in `_REPEAT_S`.
_MAX_REFUSALS = 20
_MAX_KNOWN = 4096
_TEXT_CHARS = 1000
_RECORD_S: Seconds = 1.0


class _Answer(msgspec.Struct, rename="pascal"):
    status: int
    body: msgspec.Raw


class _Planned(msgspec.Struct, rename="pascal"):
    answers: list[_Answer]


def planned_refusal(route: str, response: Response) -> Response | None:
    """The first refusal in a plan.  A limited client plans each deployment, and stops there."""
    if route != "plan" or response.status != HTTPStatus.OK:
        return None
    refused = (
        answer
        for answer in answered(response, _Planned).answers
        if answer.status == HTTPStatus.FORBIDDEN
    )
    return next(
        (respond.encoded(bytes(answer.body), status=answer.status) for answer in refused), None
    )


def container_access(path: str) -> tuple[str, str]:
    """The container, and the call by which a path reaches into it; both empty if it does not."""
    found = _OF_CONTAINER.fullmatch(unquote(path))
    return (found[1], found[2]) if found else ("", "")


class Trace:
    """Logs and records for one daemon."""

    def __init__(
        self, front: RequestRouter, own_id: Callable[[], str], now: Callable[[], Seconds]
    ) -> None:
        self._front = front
        self._own_id = own_id
        self._now = now
        #: client and object → when it was last recorded, oldest first
        self._recorded: dict[tuple[str, str], Seconds] = {}

    async def answered(self, route: str, request: Request) -> None:
        """Note a request that a handler has granted."""
        if route not in _ROUTES:
            return
        client = _client(request)
        if self._is_repeated(client, route):
            return
        log.info(_ROUTES[route], extra={"client": client})
        if route == _POLLED:
            self._remember(client, route)
        elif route == "backup":
            await self._record(request, Cause.BACKUP, self._own_id())

    async def reached(self, request: Request, task_id: str) -> None:
        """Note a request for a container.  `task_id` is empty unless a manager knows it as a task."""
        container, call = container_access(request.path)
        client = _client(request)
        extra = {"client": client, "container": container, "request": f"{request.method} {call}"}
        if path := request.query.get("path"):
            extra["path"] = path
        log.info("a client reaches into a container", extra=extra)
        within = _REPEAT_OF_TOKEN_S if request.caller else _REPEAT_S
        is_new = task_id and call == "exec" and not self._is_repeated(client, task_id, within)
        if is_new and await self._record(request, Cause.EXEC, task_id):
            self._remember(client, task_id)

    async def refused(self, request: Request, response: Response) -> None:
        """Note a response, if it refuses a caller for its rights."""
        if request.caller is None or response.status != HTTPStatus.FORBIDDEN:
            return
        assert isinstance(response.body, bytes)
        name = request.caller.name
        text = msgspec.json.decode(response.body)["message"][:_TEXT_CHARS]
        log.warning("a request was refused", extra={"client": _client(request), "reason": text})
        recent = sum(self._is_repeated(*key) for key in self._recorded if key[0] == name)
        if recent < _MAX_REFUSALS and not self._is_repeated(name, text):
            self._remember(name, text)
            await self._record(request, Cause.REFUSAL, self._own_id(), text)

    def _is_repeated(self, client: str, what: str, within: Seconds = _REPEAT_S) -> bool:
        last = self._recorded.get((client, what))
        return last is not None and self._now() - last < within

    def _remember(self, client: str, what: str) -> None:
        self._recorded.pop((client, what), None)
        self._recorded[client, what] = self._now()
        if len(self._recorded) > _MAX_KNOWN:
            del self._recorded[next(iter(self._recorded))]

    async def _record(self, request: Request, cause: Cause, object_id: str, text: str = "") -> bool:
        asked = msgspec.structs.replace(
            request,
            method="POST",
            target=f"/swarmd/history/{cause.value}/{object_id}",
            params={"id": object_id},
            query={},
            headers={
                key: value
                for key, value in request.headers.items()
                if key == USER_HEADER and not request.caller
            },
            body=text.encode(),
            caller=None,
        )
        try:
            async with asyncio.timeout(_RECORD_S):
                answer = await self._front.answer(f"history_{cause.value}", asked)
        except TimeoutError:
            reason = "no leader answered in time"
        else:
            if answer.status == HTTPStatus.NO_CONTENT:
                return True
            assert isinstance(answer.body, bytes)
            reason = msgspec.json.decode(answer.body)["message"]
        log.warning("the history may lack this %s", cause.value, extra={"reason": reason})
        return False


def _client(request: Request) -> str:
    """As the history names it.  Raises BadRequestError."""
    return f"{request.with_user().principal}@{request.origin}"
