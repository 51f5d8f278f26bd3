"""Records who made a request that can reveal secrets, and who was refused.

Such a request is written to the log and to the history.  The history needs a leader, but a backup
or an `exec` must work without one.  A failure to record is therefore only logged, and the request
goes on.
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

#: The log message for each audited route.
_LOG_MESSAGE_BY_ROUTE = {
    "backup": "a client took a backup",
    "backup_keys_reveal": "a client read the password of the backups",
    "secret_reveal": "a client read a generated secret",
    "swarm_unlock_key": "a client read the unlock key",
    "user_list": "a client read the users and their password hashes",
}
#: The web console calls this route every few seconds, so repeated calls are not logged.
_POLLED_ROUTE = "user_list"
#: Matches the paths that give access to a container.  The engine allows slashes in its name.
_CONTAINER_ACCESS_PATH = re.compile(
    r"/containers/(.+)/(archive|attach|attach/ws|exec|export)", re.DOTALL
)
#: A client that repeats itself is recorded once in this time, so that its events do not push all
#: others out of the history.
_REPEAT_INTERVAL_S: Seconds = 3600.0
#: The repeat interval for `exec` by an authenticated caller, which is a single person or job.
_TOKEN_REPEAT_INTERVAL_S: Seconds = 10.0
#: The history gets at most this many different refusals of one caller per repeat interval.
_MAX_REFUSALS = 20
_MAX_REMEMBERED = 4096
_MAX_REASON_CHARS = 1000
_RECORD_TIMEOUT_S: Seconds = 1.0


class _Answer(msgspec.Struct, rename="pascal"):
    status: int
    body: msgspec.Raw


class _Planned(msgspec.Struct, rename="pascal"):
    answers: list[_Answer]


def planned_refusal(route: str, response: Response) -> Response | None:
    """Return the first refusal among the answers of a plan, or None.

    A client with limited rights asks for a plan (a dry run) of each deployment first, and does not
    send a deployment that would be refused.  So the plan is the only trace of that refusal.
    """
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
    """Return the container and the call, such as `exec`, of a path that accesses a container.

    Both are empty for any other path.
    """
    match = _CONTAINER_ACCESS_PATH.fullmatch(unquote(path))
    return (match[1], match[2]) if match else ("", "")


class Trace:
    """Writes one daemon's audit trail to the log and to the history."""

    def __init__(
        self, front: RequestRouter, own_id: Callable[[], str], now: Callable[[], Seconds]
    ) -> None:
        self._front = front
        self._own_id = own_id
        self._now = now
        #: When each pair of client and subject was last recorded, oldest first.  A subject is a
        #: route, a task's id or the text of a refusal.
        self._recorded_at: dict[tuple[str, str], Seconds] = {}

    async def answered(self, route: str, request: Request) -> None:
        """Record a successful request, if its route can reveal secrets."""
        if route not in _LOG_MESSAGE_BY_ROUTE:
            return
        client = _describe_client(request)
        if self._was_recorded_recently(client, route):
            return
        log.info(_LOG_MESSAGE_BY_ROUTE[route], extra={"client": client})
        if route == _POLLED_ROUTE:
            self._remember(client, route)
        elif route == "backup":
            await self._record(request, Cause.BACKUP, self._own_id())

    async def reached(self, request: Request, task_id: str) -> None:
        """Record that a client accesses a container.

        `task_id` is empty unless a manager knows the container as a task.
        """
        container, call = container_access(request.path)
        client = _describe_client(request)
        extra = {"client": client, "container": container, "request": f"{request.method} {call}"}
        if path := request.query.get("path"):
            extra["path"] = path
        log.info("a client reaches into a container", extra=extra)
        within = _TOKEN_REPEAT_INTERVAL_S if request.caller else _REPEAT_INTERVAL_S
        is_exec_in_task = task_id and call == "exec"
        if not is_exec_in_task or self._was_recorded_recently(client, task_id, within):
            return
        if await self._record(request, Cause.EXEC, task_id):
            self._remember(client, task_id)

    async def refused(self, request: Request, response: Response) -> None:
        """Record the response if it refuses a caller for lack of rights."""
        if request.caller is None or response.status != HTTPStatus.FORBIDDEN:
            return
        assert isinstance(response.body, bytes)
        name = request.caller.name
        text = msgspec.json.decode(response.body)["message"][:_MAX_REASON_CHARS]
        log.warning(
            "a request was refused", extra={"client": _describe_client(request), "reason": text}
        )
        recent_refusals = sum(
            self._was_recorded_recently(*key) for key in self._recorded_at if key[0] == name
        )
        if recent_refusals < _MAX_REFUSALS and not self._was_recorded_recently(name, text):
            self._remember(name, text)
            await self._record(request, Cause.REFUSAL, self._own_id(), text)

    def _was_recorded_recently(
        self, client: str, subject: str, within: Seconds = _REPEAT_INTERVAL_S
    ) -> bool:
        recorded_at = self._recorded_at.get((client, subject))
        return recorded_at is not None and self._now() - recorded_at < within

    def _remember(self, client: str, subject: str) -> None:
        self._recorded_at.pop((client, subject), None)
        self._recorded_at[client, subject] = self._now()
        if len(self._recorded_at) > _MAX_REMEMBERED:
            del self._recorded_at[next(iter(self._recorded_at))]

    async def _record(self, request: Request, cause: Cause, object_id: str, text: str = "") -> bool:
        """Add an event to the history, and return whether the leader confirmed it."""
        history_request = msgspec.structs.replace(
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
            async with asyncio.timeout(_RECORD_TIMEOUT_S):
                answer = await self._front.answer(f"history_{cause.value}", history_request)
        except TimeoutError:
            reason = "no leader answered in time"
        else:
            if answer.status == HTTPStatus.NO_CONTENT:
                return True
            assert isinstance(answer.body, bytes)
            reason = msgspec.json.decode(answer.body)["message"]
        log.warning("the history may lack this %s", cause.value, extra={"reason": reason})
        return False


def _describe_client(request: Request) -> str:
    """Return the client's name as the history shows it.  Raises BadRequestError."""
    return f"{request.with_user().principal}@{request.origin}"
