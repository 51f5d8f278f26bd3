"""Serves engine calls for callers who are not root, and confines them to the containers of tasks.

The client's path is never passed on.  The task is looked up in the cluster's state, and a new path
is built from its record.  Therefore neither a name, nor a link, nor a false report of a node can
lead to another container.
"""

from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import quote, urlencode

import msgspec
from msgspec.structs import replace

from swarmd.api.access.gate import Records
from swarmd.api.access.images import find_project_auth, usable_login
from swarmd.api.access.ownership import sees_task
from swarmd.api.access.roles import shown
from swarmd.api.audit import Trace
from swarmd.api.dispatch import RequestRouter
from swarmd.api.message import Request, Response
from swarmd.api.proxy.documents import answered
from swarmd.api.proxy.remote_containers import RemoteContainers
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import read_json
from swarmd.api.routes import BY_NAME, Scope
from swarmd.dispatcher.swarm_logins import header
from swarmd.errors import (
    BadRequestError,
    EngineError,
    NotFoundError,
    NotPermittedError,
    SwarmError,
)
from swarmd.model.ids import NodeID
from swarmd.model.names import is_image
from swarmd.model.task import Task, task_name
from swarmd.model.user import Caller
from swarmd.ports import Crypto
from swarmd.store.find import find_container
lazy from swarmd.api.access.writes import check_exec

#: The routes whose answers are passed on as they come.
STREAMS = frozenset({"container_logs", "container_stats", "exec_start"})
#: The routes that connect to a task by its id.  This module serves them for root callers too.
TASK_STREAMS = frozenset({"task_attach", "task_forward", "task_resize"})
_MAX_EXEC_INSTANCES = 4096
_JSON = ("Content-Type", "application/json")


class _Exec(msgspec.Struct, rename="pascal", forbid_unknown_fields=True, omit_defaults=True):
    """The body of `POST /containers/{id}/exec`.

    The engine gets this struct encoded again, so it cannot read a field that was not checked here.
    """

    cmd: list[str] | None = None
    env: list[str] | None = None
    user: str | None = None
    working_dir: str | None = None
    privileged: bool = False
    tty: bool = False
    console_size: list[int] | None = None
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    detach: bool = False
    detach_keys: str | None = None
    #: docker-py sends this field, which the engine ignores.
    container: str | None = None
    #: docker-py spells `DetachKeys` like this.  The engine ignores the case.
    detach_keys_of_py: str | None = msgspec.field(default=None, name="detachKeys")


class _CreatedExec(msgspec.Struct):
    id: str = msgspec.field(name="Id")


class Destination(NamedTuple):
    """The API that is to answer, and the path there with version and query."""

    upstream: Upstream
    path: str
    task: Task | None = None


class CallerContainers:
    """Answers the routes of the scopes `container` and `exec`, and `/distribution`."""

    def __init__(
        self,
        records: Records,
        elsewhere: RemoteContainers,
        front: RequestRouter,
        trace: Trace,
        crypto: Crypto,
    ) -> None:
        self._crypto = crypto
        self._records = records
        self._remote_containers = elsewhere
        self._front = front
        self._trace = trace
        #: The node of each exec instance, by caller and exec id, oldest first.
        self._exec_nodes: dict[tuple[Caller, str], NodeID] = {}

    async def destination(self, route: str, request: Request) -> Destination:
        """Return where to send the request.

        Raises EngineError with status 404 for an object that the caller cannot see.
        """
        assert request.caller is not None
        row = BY_NAME[route]
        reference = request.params["id"]
        task = None
        if row.scope is Scope.CONTAINER:
            task = self._find_visible_task(request.caller, reference)
            assert task.status.container is not None
            node_id = task.node_id
            name = quote(task.status.container.container_id, safe="")
        elif row.scope is Scope.EXEC:
            if (request.caller, reference) not in self._exec_nodes:
                raise EngineError(HTTPStatus.NOT_FOUND, f"No such exec instance: {reference}")
            node_id = self._exec_nodes[request.caller, reference]
            name = quote(reference, "")
        elif is_image(reference):
            node_id = None
            name = quote(reference, safe="/:@")
        else:
            raise BadRequestError(f"invalid reference format: {reference}")
        upstream = await self._remote_containers.api_of(node_id)
        _, mark, query = request.target.partition("?")
        path = row.pattern.replace("{id}", name) + mark + query
        return Destination(upstream, f"/v{upstream.facts.nearest(request.version)}{path}", task)

    async def enter_task(self, route: str, request: Request) -> tuple[Upstream | None, str]:
        """Return the API and the path for a route in TASK_STREAMS, which need the rights of `exec`.

        For a port of a task on this node, return None and the container's name.  Unlike the
        container's id, its name is known before the task has started.
        """
        view = self._records.view()
        task_id = request.params["id"]
        task = view.task(task_id)
        if not (task and task.node_id and sees_task(view, request.rights, task)):
            raise NotFoundError("task", task_id)
        if request.caller and not request.rights.is_root:
            self._check_exec(task, request.caller)
        name = quote(task_name(task, view.spec_of(task).name), safe="")
        if route != "task_resize":
            await self._trace.reached(replace(request, target=f"/containers/{name}/exec"), task.id)
        upstream = await self._remote_containers.api_of(task.node_id)
        path = f"/containers/{name}/{route.removeprefix('task_')}?{urlencode(request.query)}"
        if route != "task_forward":
            return upstream, path
        if upstream is await self._remote_containers.api_of(None):
            return None, name
        return upstream, f"/swarmd{path}"

    def _find_visible_task(self, caller: Caller, reference: str) -> Task:
        view = self._records.view()
        task = find_container(view, reference)
        if not (task and task.status.container and sees_task(view, caller.rights, task)):
            raise EngineError(HTTPStatus.NOT_FOUND, f"No such container: {reference}")
        return task

    async def answer(self, route: str, request: Request) -> Response:
        """Answer a route that is not in STREAMS."""
        assert request.caller is not None
        if route == "container_inspect" and self._is_standalone(request):
            target = f"/containers/{request.params['id']}/json"
            return await self._front.answer(route, replace(request, target=target))
        destination = await self.destination(route, request)
        if route == "exec_create":
            return await self._create_exec(request, request.caller, destination)
        login = [(key, value) for key, value in request.headers.items() if key == "x-registry-auth"]
        answer = await destination.upstream.ask(request.method, destination.path, headers=login)
        return await shown(route, request, answer)

    async def look_up(self, request: Request) -> Response | None:
        """Answer `/distribution` with the swarm's or a project's registry login.

        Return None if the request should go to the engine without such a login.
        """
        image = request.params["id"]
        try:
            view = self._records.view()
        except SwarmError:  # a worker, or a manager without its records
            return None
        if not is_image(image):
            return None
        login = usable_login(view, request.rights, image)
        client_auth = request.header("x-registry-auth")
        project_auth = (
            "" if login or client_auth else find_project_auth(view, request.rights, image)
        )
        if not (login or project_auth):
            return None
        upstream = await self._remote_containers.api_of(None)
        path = (
            f"/v{upstream.facts.nearest(request.version)}/distribution/{quote(image, '/:@')}/json"
        )
        auth_headers = [("x-registry-auth", header(self._crypto, login, project_auth))]
        answer = await upstream.ask("GET", path, headers=auth_headers)
        if answer.status != HTTPStatus.OK and (client_auth or project_auth):
            return None
        return answer

    def _is_standalone(self, request: Request) -> bool:
        """Whether the request names a container that is no task, and the caller may inspect it.

        A caller that sees all stacks may inspect what `docker ps` lists on this node.
        """
        reference = request.params["id"]
        is_name = reference.replace("_", "").replace("-", "").replace(".", "").isalnum()
        if request.rights.stacks or not (is_name and reference.isascii()):
            return False
        task = find_container(self._records.view(), reference)
        return task is None

    def _check_exec(self, task: Task, caller: Caller) -> None:
        check_exec(self._records.view(), task, caller)

    async def _create_exec(
        self, request: Request, caller: Caller, destination: Destination
    ) -> Response:
        assert destination.task is not None
        exec_config = read_json(request, msgspec.json.Decoder(_Exec).decode, _Exec())
        if exec_config.privileged and "privileged" not in caller.rights.grants:
            raise NotPermittedError(
                f"{caller.name} lacks rights for this command: --privileged needs the grant privileged"
            )
        self._check_exec(destination.task, caller)
        await self._trace.reached(request, destination.task.id)
        body = msgspec.json.encode(exec_config)
        answer = await destination.upstream.ask(
            "POST", destination.path, headers=[_JSON], body=body
        )
        if answer.status == HTTPStatus.CREATED:
            self._exec_nodes.setdefault(
                (caller, answered(answer, _CreatedExec).id), destination.task.node_id
            )
            if len(self._exec_nodes) > _MAX_EXEC_INSTANCES:
                del self._exec_nodes[next(iter(self._exec_nodes))]
        return answer
