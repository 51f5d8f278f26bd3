"""Plans and applies changes of services and nodes.

The console builds each request itself, so a user's role limits what a request can contain. Planning
returns the object's version, and applying requires it.  The daemon therefore refuses a plan that
somebody else's change has made stale.
"""

import logging
from typing import Annotated, Literal

import msgspec

from swarmd.console.access import require
from swarmd.console.client import ID, Client, HttpError, Json
from swarmd.errors import ErrorCode
from swarmd.model.settings import autoscaled_hint, is_autoscaled
from swarmd.model.user import User, UserRole

log = logging.getLogger(__name__)


class _Action(msgspec.Struct, kw_only=True, tag_field="action", tag=str.lower):
    id: Annotated[str, msgspec.Meta(pattern=rf"\A{ID}\Z")]
    #: the object's version, or that of a plan which changes its project's file
    version: int | str | None = None


class Scale(_Action):
    """Set a service's number of replicas."""

    replicas: Annotated[int, msgspec.Meta(ge=0)]


class Restart(_Action):
    """Replace a service's tasks by a rolling update, or run a job as `service run` does."""


class Rollback(_Action):
    """Restore a service's previous spec."""


class Steer(_Action):
    """Pause, resume, promote or abort a service's update."""

    verb: Literal["pause", "resume", "promote", "abort"]


class Update(_Action):
    """Replace a service's spec.  The API checks what a user who is not root asks for."""

    spec: Json


class Availability(_Action):
    """Drain, pause or activate a node."""

    availability: Literal["active", "pause", "drain"]


type Action = Scale | Restart | Rollback | Steer | Update | Availability


async def plan(client: Client, user: User, action: Action) -> Json:
    """Return what the action would change."""
    request = await _build_request(client, user, action)
    planned = await client.post("/swarmd/plan", {"Requests": [request]})
    (answer,) = planned["Answers"]
    if answer["Status"] >= 400:
        raise _reword_conflict(
            HttpError(answer["Status"], answer["Body"]["message"], answer.get("Code", ""))
        )
    notes = (answer["Body"] or {}).get("Warnings") or []
    if not planned["IsExact"]:
        notes.append("Some tasks may start on other nodes than shown.")
    return {
        "differences": planned["Differences"],
        "notes": "\n\n".join(notes),
        "version": int(request["Query"]["version"]),
    }


async def apply(client: Client, user: User, action: Action) -> None:
    """Carry out an action that was planned."""
    request = await _build_request(client, user, action)
    if action.version is None:
        raise HttpError(400, "Plan the change first, and send the plan's version.")
    try:
        await client.post(request["Path"], request["Body"], request["Query"])
    except HttpError as error:
        raise _reword_conflict(error) from None
    verb = action.verb if isinstance(action, Steer) else type(action).__name__.lower()
    log.info("%s applied %s to %s", user.name, verb, action.id)


def _reword_conflict(error: HttpError) -> HttpError:
    if error.code is ErrorCode.OUT_OF_SEQUENCE:
        return HttpError(409, "Somebody else has changed this meanwhile. Cancel and start again.")
    return error


async def _build_request(client: Client, user: User, action: Action) -> Json:
    require(user, UserRole.DEPLOY if isinstance(action, Update) else UserRole.OPERATE)
    path = f"/{'nodes' if isinstance(action, Availability) else 'services'}/{action.id}"
    api_object = await client.get(path)
    version = api_object["Version"]["Index"] if action.version is None else action.version
    query = {"version": str(version)}
    if isinstance(action, Restart) and "JobStatus" in api_object:
        return {"Method": "POST", "Path": f"/swarmd{path}/run", "Query": query, "Body": {}}
    if isinstance(action, Steer):
        return {
            "Method": "POST",
            "Path": f"/swarmd{path}/{action.verb}",
            "Query": query,
            "Body": {},
        }
    if isinstance(action, Rollback):
        query["rollback"] = "previous"
    if isinstance(action, Update):
        query["keepSettings"] = "0"  # what the user has deleted from the spec is meant to go
    body = _change_spec(api_object["Spec"], action)
    return {"Method": "POST", "Path": f"{path}/update", "Query": query, "Body": body}


def _change_spec(spec: Json, action: Scale | Restart | Rollback | Update | Availability) -> Json:
    match action:
        case Scale():
            if "Replicated" not in spec["Mode"]:
                raise HttpError(400, "Only a replicated service can be scaled.")
            if is_autoscaled(spec.get("Labels") or {}):
                raise HttpError(400, autoscaled_hint(spec["Name"]))
            return {**spec, "Mode": {"Replicated": {"Replicas": action.replicas}}}
        case Restart():
            template = spec["TaskTemplate"]
            force_count = template.get("ForceUpdate", 0) + 1
            return {**spec, "TaskTemplate": {**template, "ForceUpdate": force_count}}
        case Rollback():
            return spec
        case Update():
            return action.spec
        case Availability():
            return {**spec, "Availability": action.availability}
