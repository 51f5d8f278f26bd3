"""The console's routes.  Each names the role that it needs; only files and the login need none."""

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from functools import partial
from typing import Any

import msgspec
from aiohttp import WSMsgType, web
from aiohttp.typedefs import Handler

from swarmd.client.polling import is_outage
from swarmd.console import (
    _repository,
    _service_files,
    actions,
    applications,
    assets,
    details,
    logs,
    losses,
    operations,
    stacks,
    terminal,
    tokens,
)
from swarmd.console.access import Authenticator
from swarmd.console.apps import Apps, Form, Step
from swarmd.console.client import ID, Client, HttpError, Json
from swarmd.console.feed import Feed
from swarmd.console.volumes import Volumes
from swarmd.lib.decoding import UNREADABLE
from swarmd.model.user import User, UserRole
from swarmd.old_errors import drop_rpc_prefix

type _Call = Callable[[web.Request, User], Awaitable[object]]
type _Stream = Callable[[web.Request, User, web.WebSocketResponse], Awaitable[None]]

_MAX_BODY_BYTES = 8 << 20
_MAX_LOGIN_BYTES = 4096
_MAX_MESSAGE_BYTES = 64 << 10
#: The most log streams that one user may have open.
MAX_LOG_STREAMS = 16
#: How long a client may take to send its credentials.
_LOGIN_TIMEOUT_S = 10
#: How often an open stream checks that its session still exists.
_SESSION_CHECK_INTERVAL_S = 2
#: How long a stream stays open while the daemon cannot confirm its user.
_UNCONFIRMED_TIMEOUT_S = 60
#: Any port is allowed, because `ssh -L` may forward another one.
_LOOPBACK = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:\d+)?")
_ROLES = (UserRole.READ, UserRole.OPERATE, UserRole.DEPLOY, UserRole.ADMINISTER)
_ID = f"{{id:{ID}}}"
_NUMBER = "{number:[0-9]+}"
#: Endpoints below `/swarmd` that need only the role read.  The API limits them to a user's stacks.
_FORWARDED = (
    "/usage",
    "/stacks",
    f"/services/{_ID}/usage",
    f"/services/{_ID}/explain",
    f"/services/{_ID}/runs",
    f"/tasks/{_ID}/explain",
)


class _Login(msgspec.Struct, frozen=True):
    code: str = ""
    name: str = ""
    password: str = ""


class Console:
    """Builds the web application."""

    def __init__(
        self,
        client: Client,
        access: Authenticator,
        feed: Feed,
        volumes: Volumes,
        catalogue: str = "",
    ) -> None:
        self._client = client
        self._access = access
        self._feed = feed
        self._volumes = volumes
        self._apps = Apps(catalogue)
        self._headers = assets.security_headers()
        self._log_streams: Counter[str] = Counter()
        #: the users for whom a planner runs
        self._planning: set[str] = set()

    def _list_calls(self) -> list[tuple[str, str, UserRole, _Call]]:
        read = UserRole.READ
        operate = UserRole.OPERATE
        deploy = UserRole.DEPLOY
        root = UserRole.ADMINISTER
        volumes = self._volumes
        slot = f"{{id:{operations.SLOT}}}"
        cancellation = operations.Cancellation
        return [
            ("GET", "/session", read, self._session),
            ("POST", "/logout", read, self._log_out),
            ("GET", "/history", read, self._history),
            ("GET", f"/stacks/{_ID}/revisions", read, self._revisions),
            *(("GET", path, read, self._forward) for path in _FORWARDED),
            ("GET", "/deployments", read, self._deployments),
            ("GET", "/backups", read, self._list(details.backups)),
            ("GET", "/routes", read, self._list(details.all_routes)),
            ("GET", "/tokens", root, self._list(tokens.listed)),
            ("POST", "/tokens/plan", root, self._change(tokens.plan, tokens.Revocation)),
            ("POST", "/tokens/apply", root, self._change(tokens.revoke, tokens.Revocation)),
            ("GET", "/volumes", read, _swarm_wide_call(volumes.listed.get)),
            ("GET", "/volumes/sizes", read, _swarm_wide_call(volumes.measured.get)),
            ("GET", "/operations", read, _swarm_wide_call(volumes.operations.get)),
            ("GET", "/slots", read, self._list(operations.list_slots)),
            ("GET", f"/slots/{slot}/backups", deploy, self._detail(operations.list_backups)),
            ("POST", "/slots/plan", deploy, self._change(operations.plan, operations.SlotChange)),
            ("POST", "/slots/apply", deploy, self._change(operations.apply, operations.SlotChange)),
            (
                "POST",
                "/cancel/plan",
                deploy,
                self._change(operations.plan_cancellation, cancellation),
            ),
            ("POST", "/cancel/apply", deploy, self._change(operations.cancel, cancellation)),
            ("POST", "/losses/plan", deploy, self._change(losses.plan, losses.Decision)),
            ("POST", "/losses/apply", deploy, self._change(losses.apply, losses.Decision)),
            ("GET", f"/services/{_ID}/timeline", read, self._detail(details.load_timeline)),
            ("GET", f"/services/{_ID}/tasks", read, self._detail(details.tasks)),
            ("GET", f"/services/{_ID}/routes", read, self._detail(details.routes)),
            ("GET", f"/services/{_ID}/specs", operate, self._detail(details.specs)),
            ("POST", "/actions/plan", operate, self._change(self._plan_action, actions.Action)),
            ("POST", "/actions/apply", operate, self._change(self._apply_action, actions.Action)),
            ("GET", "/apps", deploy, lambda _request, _user: self._apps.list_templates()),
            ("POST", "/apps/form", deploy, self._app_step("form")),
            ("POST", "/apps/plan", deploy, self._app_step("plan")),
            ("POST", "/apps/apply", deploy, self._app_step("apply")),
            ("POST", "/stacks/plan", deploy, self._plan_upload),
            ("POST", "/stacks/apply", deploy, self._change(self._deploy_upload, stacks.Consent)),
            (
                "POST",
                "/revert/plan",
                deploy,
                self._change(stacks.plan_rollback, stacks.StackRollback),
            ),
            ("POST", "/revert/apply", deploy, self._change(stacks.roll_back, stacks.StackRollback)),
        ]

    def _list_stack_calls(self) -> list[tuple[str, str, UserRole, _Call]]:
        read = UserRole.READ
        operate = UserRole.OPERATE
        deploy = UserRole.DEPLOY
        root = UserRole.ADMINISTER
        return [
            ("GET", "/protections", read, self._list(applications.list_protections)),
            ("GET", f"/stacks/{_ID}/source", deploy, self._detail(applications.describe_source)),
            ("GET", f"/stacks/{_ID}/files", deploy, self._detail(applications.load_files)),
            ("GET", f"/stacks/{_ID}/revisions/{_NUMBER}/files", deploy, self._revision_files),
            ("GET", "/repository", root, self._list(_repository.describe_repository)),
            ("POST", "/chores/plan", operate, self._chore(is_applied=False)),
            ("POST", "/chores/apply", operate, self._chore(is_applied=True)),
            ("GET", f"/services/{_ID}/tail", read, self._detail(partial(logs.tail, "service"))),
            ("GET", f"/services/{_ID}/failure", read, self._detail(logs.tail_failure)),
            ("GET", f"/tasks/{_ID}/tail", read, self._detail(partial(logs.tail, "task"))),
            ("GET", f"/nodes/{_ID}/tail", root, self._detail(logs.tail_node)),
        ]

    def application(self) -> web.Application:
        """All routes behind the guards."""
        read = UserRole.READ
        deploy = UserRole.DEPLOY
        streams: list[tuple[str, UserRole, _Stream]] = [
            ("/state", read, self._state),
            (f"/services/{_ID}/logs", read, self._logs),
            (f"/stacks/{_ID}/logs", read, partial(self._logs, is_stack=True)),
            (f"/tasks/{_ID}/terminal", deploy, self._terminal),
        ]
        app = web.Application(middlewares=[self._guard], client_max_size=_MAX_BODY_BYTES)
        app.on_response_prepare.append(self._add_headers)
        for path, asset in assets.load().items():
            app.router.add_get(path, asset.serve)
        app.router.add_post("/login", self._log_in)
        for method, path, role, call in (*self._list_calls(), *self._list_stack_calls()):
            app.router.add_route(method, f"/api{path}", self._json_handler(role, call))
        for path, role, stream in streams:
            app.router.add_route("GET", f"/stream{path}", self._websocket_handler(role, stream))
        return app

    # ---- guards

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            _check_origin(request)
            return await handler(request)
        except HttpError as error:
            return _json_response({"message": drop_rpc_prefix(str(error))}, error.status)

    async def _add_headers(self, _request: web.Request, response: web.StreamResponse) -> None:
        for name, value in self._headers.items():
            response.headers.setdefault(name, value)

    def _json_handler(self, role: UserRole, call: _Call) -> Handler:
        async def handle(request: web.Request) -> web.Response:
            return _json_response(
                await call(request, await self._access.authorize(_read_token(request), role))
            )

        return handle

    def _websocket_handler(self, role: UserRole, stream: _Stream) -> Handler:
        """Make the handler of a stream.

        A browser cannot set a WebSocket's headers, so the first message is the token.
        """

        async def handle(request: web.Request) -> web.WebSocketResponse:
            page = web.WebSocketResponse(heartbeat=30, max_msg_size=_MAX_MESSAGE_BYTES)
            await page.prepare(request)
            try:
                async with asyncio.timeout(_LOGIN_TIMEOUT_S):
                    first = await page.receive()
                token = first.data if first.type is WSMsgType.TEXT else ""
                user = await self._access.authorize(token, role)
                async with asyncio.TaskGroup() as group:
                    watch = group.create_task(self._watch_session(token, role))
                    await stream(request, user, page)
                    watch.cancel()
            except* HttpError as errors:
                await _send_error(page, errors)
            except* ConnectionError, TimeoutError, msgspec.DecodeError:
                pass  # the client has gone, or is not the page
            await page.close()
            return page

        return handle

    async def _watch_session(self, token: str, role: UserRole) -> None:
        """Raises HttpError when the session ends, or cannot be confirmed for too long."""
        while True:
            await asyncio.sleep(_SESSION_CHECK_INTERVAL_S)
            try:
                async with asyncio.timeout(_UNCONFIRMED_TIMEOUT_S):
                    await self._confirm(token, role)
            except TimeoutError:
                raise HttpError(503, "No leader confirms your session.") from None

    async def _confirm(self, token: str, role: UserRole) -> None:
        """Retries while the daemon fails, so that an election closes no terminal."""
        while True:
            try:
                await self._access.authorize(token, role)
            except HttpError as error:
                if not is_outage(error):
                    raise
                await asyncio.sleep(_SESSION_CHECK_INTERVAL_S)
            else:
                return

    # ---- calls

    async def _log_in(self, request: web.Request) -> web.Response:
        try:
            async with asyncio.timeout(_LOGIN_TIMEOUT_S):
                login = await _read_body(request.clone(client_max_size=_MAX_LOGIN_BYTES), _Login)
        except TimeoutError:
            raise HttpError(408, "The login did not arrive in time.") from None
        if self._access.uses_passwords:
            token = await self._access.log_in(login.name, login.password, request.remote or "")
        else:
            token = self._access.log_in_by_link(login.code)
        return _json_response({"token": token})

    async def _session(self, _request: web.Request, user: User) -> object:
        roles = [role for role in _ROLES if user.role.includes(role)]
        return {
            "name": user.name,
            "roles": roles,
            "stacks": user.stacks,
            "hasApps": bool(self._apps.source),
        }

    async def _log_out(self, request: web.Request, _user: User) -> None:
        self._access.log_out(_read_token(request))

    async def _forward(self, request: web.Request, user: User) -> object:
        return await self._client.of(user).get(
            "/swarmd" + request.path.removeprefix("/api"), kind=msgspec.Raw
        )

    async def _history(self, request: web.Request, user: User) -> object:
        return await details.history(self._client.of(user), user, request.query)

    async def _revisions(self, request: web.Request, user: User) -> object:
        return await details.revisions(self._client.of(user), user, request.match_info["id"])

    async def _revision_files(self, request: web.Request, user: User) -> object:
        names = request.match_info
        client = self._client.of(user)
        return await applications.load_revision_files(client, names["id"], names["number"])

    async def _plan_action(self, client: Client, user: User, action: actions.Action) -> object:
        return await _service_files.plan(client, user, action, self._run_chore)

    async def _apply_action(self, client: Client, user: User, action: actions.Action) -> None:
        await _service_files.apply(client, user, action, self._run_chore)

    async def _deployments(self, _request: web.Request, user: User) -> object:
        return await details.deployments(self._client.of(user), user)

    async def _plan_upload(self, request: web.Request, user: User) -> object:
        upload = await _read_body(request, stacks.Upload)
        with self._reserve_planner(user):
            return await stacks.plan(self._client.of(user), user, upload)

    async def _deploy_upload(self, client: Client, user: User, consent: stacks.Consent) -> None:
        with self._reserve_planner(user):
            await stacks.deploy(client, user, consent)

    def _app_step(self, step: Step) -> _Call:
        async def run(client: Client, user: User, form: Form) -> object:
            with self._reserve_planner(user):
                return await self._apps.run(step, client, user, form)

        return self._change(run, Form)

    def _chore(self, *, is_applied: bool) -> _Call:
        return self._change(partial(self._run_chore, is_applied=is_applied), applications.Chore)

    async def _run_chore(
        self, client: Client, user: User, chore: applications.Chore, *, is_applied: bool
    ) -> Json:
        with self._reserve_planner(user):
            return await applications.run(client, user, chore, is_applied=is_applied)

    @contextlib.contextmanager
    def _reserve_planner(self, user: User) -> Iterator[None]:
        """Allow one planner at a time, except for root.

        Each may take much of the manager's memory.
        """
        if user.name in self._planning and not user.rights.is_root:
            raise HttpError(429, "Another change of yours is in progress. Try again after it.")
        self._planning.add(user.name)
        try:
            yield
        finally:
            self._planning.discard(user.name)

    def _list(self, load: Callable[[Client], Awaitable[object]]) -> _Call:
        """Make a call that loads something with the user's client."""
        return lambda _request, user: load(self._client.of(user))

    def _detail(self, load: Callable[[Client, str], Awaitable[object]]) -> _Call:
        """Make a call that loads something about the object whose id is in the path."""
        return lambda request, user: load(self._client.of(user), request.match_info["id"])

    def _change(self, change: Callable[[Client, User, Any], Awaitable[object]], kind: Any) -> _Call:
        """Make a call that decodes the body as `kind`, and passes it to `change`."""

        async def call(request: web.Request, user: User) -> object:
            return await change(self._client.of(user), user, await _read_body(request, kind))

        return call

    # ---- streams

    async def _state(self, _request: web.Request, user: User, page: web.WebSocketResponse) -> None:
        await _send_all(self._feed.messages(user.rights), page)

    async def _logs(
        self,
        request: web.Request,
        user: User,
        page: web.WebSocketResponse,
        *,
        is_stack: bool = False,
    ) -> None:
        follow = logs.stack_messages if is_stack else logs.messages
        if self._log_streams[user.name] >= MAX_LOG_STREAMS:
            raise HttpError(429, f"You already follow {MAX_LOG_STREAMS} logs. Close one first.")
        self._log_streams[user.name] += 1
        try:
            await _send_all(follow(self._client.of(user), request.match_info["id"]), page)
        finally:
            self._log_streams -= Counter([user.name])  # This also drops a count of zero.

    async def _terminal(
        self, request: web.Request, user: User, page: web.WebSocketResponse
    ) -> None:
        await terminal.run(self._client.of(user), user, request.match_info["id"], page)


def _swarm_wide_call(load: Callable[[], Awaitable[object]]) -> _Call:
    """Make a call whose answer all pages share.

    The API cannot limit such an answer to a user's stacks, so a limited user is refused.
    """

    async def call(_request: web.Request, user: User) -> object:
        if user.stacks:
            stack_names = ", ".join(user.stacks)
            raise HttpError(
                403, f"This concerns the whole swarm, and you are limited to {stack_names}."
            )
        return await load()

    return call


def _check_origin(request: web.Request) -> None:
    """Refuse requests from other sites' pages, also if they reach the loopback by DNS rebinding."""
    host = request.headers.get("Host", "")
    if not request.secure and not _LOOPBACK.fullmatch(host):
        raise HttpError(403, "Open the console as 127.0.0.1 or localhost.")
    own_origin = f"{request.scheme}://{host}"
    if request.headers.get("Origin", own_origin) != own_origin:
        raise HttpError(403, "Pages of other sites may not use the console.")


def _read_token(request: web.Request) -> str:
    return request.headers.get("Authorization", "").removeprefix("Bearer ")


async def _read_body(request: web.Request, kind: Any) -> Any:
    try:
        return msgspec.json.decode(await request.read(), type=kind)
    except web.HTTPRequestEntityTooLarge:
        raise HttpError(413, f"The request exceeds {request.client_max_size >> 10} KiB.") from None
    except (*UNREADABLE, ConnectionError) as error:
        raise HttpError(400, f"The request is not valid: {error}") from error


def _json_response(value: object, status: int = 200) -> web.Response:
    return web.Response(
        body=msgspec.json.encode(value), status=status, content_type="application/json"
    )


async def _send_error(
    page: web.WebSocketResponse, error: HttpError | ExceptionGroup[HttpError]
) -> None:
    while isinstance(error, ExceptionGroup):
        error = error.exceptions[0]
    with contextlib.suppress(ConnectionError):
        await page.send_json({"status": error.status, "error": str(error)})


async def _send_all(messages: AsyncGenerator[str], page: web.WebSocketResponse) -> None:
    """Send until the messages end or the page closes, which only reading reveals."""

    async def send() -> None:
        async with contextlib.aclosing(messages):
            async for message in messages:
                await page.send_str(message)
        await page.close()

    async with asyncio.TaskGroup() as group:
        sending = group.create_task(send())
        async for _ in page:
            pass
        sending.cancel()
