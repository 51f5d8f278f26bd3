"""The console's server and tables.  Version 0.2.0 derived the problems from the lists of objects."""

import asyncio
import copy
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping, Sequence
from typing import Any

from aiohttp import web

from swarmd.console import summary
from swarmd.console.access import Authenticator
from swarmd.console.client import Client, Json
from swarmd.console.feed import Feed
from swarmd.console.server import Console
from swarmd.console.summary import ListedTask, Tables
from swarmd.console.volumes import Volumes
from swarmd.defaults import USER_HEADER
from swarmd.model.task import TaskState
from swarmd.model.user import Rights, UserRole


def init_console(self: Console, client: Client, access: Authenticator, feed: Feed) -> None:
    """Make a console whose application itself runs the loop that loads the volumes."""
    volumes = Volumes(client)
    Console.__init__(self, client, access, feed, volumes)

    async def load_volumes(_application: web.Application) -> AsyncIterator[None]:
        # Start and cleanup may run in different tasks, which a TaskGroup does not allow.
        task = asyncio.create_task(volumes.run())  # noqa: TID251
        yield
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            task.result()

    def make_application() -> web.Application:
        application = type(self).application(self)
        application.cleanup_ctx.append(load_volumes)
        return application

    vars(self)["application"] = make_application


async def post(
    self: Client, path: str, body: object = None, query: Mapping[str, str] = {}, user: str = ""
) -> Any:
    """Post JSON, in the history as `user`."""
    client = copy.copy(self)
    client.headers = {**self.headers, USER_HEADER: user}
    return await client.post(path, body, query)


def stream_messages(self: Feed) -> AsyncGenerator[str, None]:
    """Stream the whole state, then its changes."""
    return self.messages(Rights(role=UserRole.ADMINISTER))


def _is_waiting(task: ListedTask) -> bool:
    return bool(task.status.err) and task.status.state is TaskState.PENDING and task.is_wanted


is_waiting = property(_is_waiting)


def unplaced(services: Sequence[Json], tasks: Sequence[ListedTask]) -> dict[str, object]:
    """Return for each service whose tasks find no node a value that changes with the cause."""
    errors = {task.service_id: task.status.err for task in tasks if _is_waiting(task)}
    return {
        service["ID"]: (service["Version"], errors[service["ID"]])
        for service in services
        if service["ID"] in errors
    }


def summarize(
    lists: Mapping[str, Sequence[Json]], tasks: Sequence[ListedTask], shortages: Mapping[str, str]
) -> Tables:
    """Return the console's tables, with one of problems."""
    tables = summary.summarize(lists, tasks)
    by_service = defaultdict(list)
    for task in tasks:
        by_service[task.service_id].append(task)
    problems = _list_problems(tables["nodes"], tables["services"], by_service, shortages)
    return {**tables, "problems": dict(problems)}


def _list_problems(
    nodes: Mapping[str, Json],
    services: Mapping[str, Json],
    tasks: Mapping[str, Sequence[ListedTask]],
    shortages: Mapping[str, str],
) -> Iterator[tuple[str, Json]]:
    """Yield at most one line for each node and service."""
    for key, node in nodes.items():
        if node["state"] == "down":
            yield key, {"page": "nodes", "text": f"{node['name']} is down"}
        elif node["unreachable"]:
            yield key, {"page": "nodes", "text": f"the manager {node['name']} is unreachable"}
    for key, service in services.items():
        if text := _describe_problem(service, tasks[key], shortages.get(key, "")):
            yield key, {"page": "services", "text": text}


def _describe_problem(service: Json, tasks: Sequence[ListedTask], shortage: str) -> str:
    """Tasks that are merely starting are no problem."""

    def name(task: ListedTask) -> str:
        return f"{service['name']}.{task.slot}" if task.slot else str(service["name"])

    waiting = [task for task in tasks if _is_waiting(task)]
    if waiting:
        first = min(waiting, key=lambda task: task.slot)
        verb = f"and {len(waiting) - 1} more wait" if waiting[1:] else "waits"
        return f"{name(first)} {verb}: {shortage or first.status.err}"
    update = service["update"] or {}
    if update.get("State", "").endswith("paused"):
        return f"{service['name']}: {update.get('Message', 'update paused')}"
    is_short = service["running"] < service["desired"]
    if is_short and (failed := _find_last_ended(tasks, TaskState.FAILED, TaskState.REJECTED)):
        return f"{name(failed)} failed: {failed.status.err}"
    if is_short and not service["mode"].endswith("job"):
        live = {t.slot or t.node_id for t in tasks if not t.status.state.is_terminal}
        ended = _find_last_ended(tasks, TaskState.COMPLETE)
        if ended and (ended.slot or ended.node_id) in live:
            return f"{name(ended)} restarts: its command exited with status 0"
    if service["missingMetric"]:
        return f"{service['name']} cannot scale down: {service['missingMetric']}"
    return ""


def _find_last_ended(tasks: Sequence[ListedTask], *states: TaskState) -> ListedTask | None:
    """Return the newest task in one of the states whose slot has run nothing since."""
    latest = {
        task.slot or task.node_id: task
        for task in sorted(tasks, key=lambda task: task.created_at)
        if task.status.state.rank >= TaskState.RUNNING.rank
    }
    ended = [t for t in latest.values() if t.status.state in states]
    return max(ended, key=lambda task: task.created_at, default=None)
