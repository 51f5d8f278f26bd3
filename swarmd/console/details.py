"""Loads the data that a browser page asks for on demand, such as a service's tasks and specs.

This data is too large or too confidential for the *feed*, the copy of the swarm's state that is
streamed to all open pages.
"""

import json
from collections.abc import Collection, Mapping, Sequence
from urllib.parse import quote

from swarmd.console.client import Client, Json
from swarmd.console.summary import ListedTask, task_row
from swarmd.model.names import short_image, shorten_built_images
from swarmd.model.reason import Cause
from swarmd.model.task import STOPPED, VACATED, TaskState
from swarmd.model.user import User, UserRole
from swarmd.wire.times import parse_rfc3339

_EVENTS_PER_PAGE = 30
_MAX_DEPLOYMENTS = 5
#: A task that ends with one of these errors has the state failed, although nothing went wrong.
_PLANNED_ENDS = (STOPPED, VACATED)
#: The phases of up-to-date tasks that are no longer changing.
_PHASES = {
    TaskState.RUNNING: "new",
    TaskState.COMPLETE: "new",
    TaskState.FAILED: "failed",
    TaskState.REJECTED: "failed",
}


async def tasks(client: Client, service: str) -> list[Json]:
    """A service's tasks, including those that have ended."""

    async def listed(filters: Json) -> list[ListedTask]:
        query = {"filters": json.dumps({"service": [service], **filters})}
        listed_tasks: list[ListedTask] = await client.get("/tasks", query, list[ListedTask])
        return listed_tasks

    everything = await listed({})
    current = {task.id for task in await listed({"_up-to-date": ["true"]})}
    phases = _phases(everything, current)
    return [
        {
            **task_row(task),
            "id": task.id,
            "image": shorten_built_images(task.spec.container_spec.image).partition("@")[0],
            "created": task.created_at,
            "since": task.status.timestamp,
            "updated": task.updated_at,
            "ended": task.status.state.is_terminal,
            "error": task.status.err,
            "isPlannedEnd": task.status.err in _PLANNED_ENDS,
            "isUnready": task.is_unready,
            "warnings": task.status.warnings if task.is_wanted else (),
            "upToDate": task.id in current,
            "phase": phases.get(task.id, ""),
        }
        for task in everything
    ]


def _phases(listed: Sequence[ListedTask], current: Collection[str]) -> dict[str, str]:
    """Return how far an update is in each slot, by the id of the task that represents the slot.

    A slot counts even if its last task has ended by itself, but not if the swarm has stopped it.
    """
    # The last task of a slot wins: one that is meant to run, and among those the newest.
    ordered = sorted(listed, key=lambda task: (task.is_wanted, task.created_at))
    task_by_slot = {task.slot or task.node_id: task for task in ordered}
    return {
        task.id: _PHASES.get(task.status.state, "changing") if task.id in current else "old"
        for task in task_by_slot.values()
        if task.is_wanted or (task.status.state.is_terminal and task.status.state in _PHASES)
    }


async def load_timeline(client: Client, service: str) -> Json:
    """Load a service's deployments, and the tasks that `tasks` no longer lists, in the same form."""
    timeline = await client.get(f"/swarmd/services/{service}/timeline")
    return {
        "now": timeline["Now"],
        "since": timeline["TasksSince"],
        "deployments": [
            {**deployment, "Image": short_image(deployment["Image"])}
            for deployment in timeline["Deployments"]
        ],
        "tasks": [_describe_past_task(task, timeline["TasksSince"]) for task in timeline["Tasks"]],
    }


def _describe_past_task(task: Json, known_since: str) -> Json:
    place = task["Name"].rpartition(".")[2]
    return {
        "id": task["ID"],
        "node": task["NodeID"],
        "slot": int(place) if place.isdecimal() else 0,
        "state": task["State"],
        "created": task["CreatedAt"] or known_since,
        "since": task["EndedAt"],
        "ended": True,
        "error": task["Error"],
        "isPlannedEnd": task["Error"] in _PLANNED_ENDS,
    }


async def routes(client: Client, service: str) -> Json:
    """A service's routes, and the faults of the nodes that should answer them."""
    name = (await client.get(f"/services/{service}"))["Spec"]["Name"]
    return await all_routes(client, name)


async def all_routes(client: Client, service_name: str = "") -> Json:
    """The routes that the client may see, and the faults of the nodes that should answer them."""
    answer = await client.get("/swarmd/routes", {"service": service_name})
    return {"Routes": answer["Routes"], "Problems": answer["Problems"]}


async def backups(client: Client) -> list[Json]:
    """The latest backup of each slot that the client may see, and that of the swarm's state."""
    answer = await client.get("/swarmd/operations")
    return [operation for operation in answer["Operations"] if operation["Action"] == "backup"]


async def specs(client: Client, service: str) -> Json:
    """A service's spec, and the one that a rollback restores."""
    inspected = await client.get(f"/services/{service}")
    return {
        "version": inspected["Version"]["Index"],
        "current": inspected["Spec"],
        "previous": inspected.get("PreviousSpec"),
    }


async def history(client: Client, user: User, query: Mapping[str, str]) -> Json:
    """A page of events.  Changed fields and refusals quote specs, which need the role operate."""
    filters = {key: query.get(key, "") for key in ("object", "node", "kind", "before")}
    if user.role.includes(UserRole.OPERATE):
        filters["values"] = query.get("values", "")
    page: Json = await client.get("/swarmd/history", {**filters, "limit": str(_EVENTS_PER_PAGE)})
    if not user.role.includes(UserRole.OPERATE):
        page["Events"] = [_without_specs(event) for event in page["Events"]]
    return page


def _without_specs(event: Json) -> Json:
    text = "refused" if event["Action"] == Cause.REFUSAL else event["Text"]
    return {**event, "Fields": [], "Text": text}


async def revisions(client: Client, user: User, stack: str) -> list[Json]:
    """A stack's revisions.

    A warning may quote a file, so it needs the role deploy.  The cause of a failure may quote a
    spec, so it needs the role operate.
    """
    stack_revisions: list[Json] = await client.get(f"/swarmd/stacks/{stack}/revisions")
    if not user.role.includes(UserRole.DEPLOY):
        for revision in stack_revisions:
            revision.pop("Warnings", None)
    if user.role.includes(UserRole.OPERATE):
        return stack_revisions
    return [
        {**revision, "Outcome": "failed"} if revision["Outcome"].startswith("failed") else revision
        for revision in stack_revisions
    ]


async def deployments(client: Client, user: User) -> list[Json]:
    """The newest revision of each of the stacks that were deployed last, newest first."""
    revised = [stack for stack in await client.get("/swarmd/stacks") if stack.get("RevisedAt")]
    revised.sort(key=lambda stack: parse_rfc3339(stack["RevisedAt"]))
    latest = [
        {**revision, "Stack": stack["Name"]}
        for stack in revised[-_MAX_DEPLOYMENTS:]
        for revision in (await revisions(client, user, quote(stack["Name"], safe="")))[-1:]
    ]
    latest.sort(
        key=lambda revision: (parse_rfc3339(revision["CreatedAt"]), revision["Number"]),
        reverse=True,
    )
    return latest
