"""Backs up, restores and moves the data of one replica, and cancels such operations.

A *slot* is one replica of a service, such as `db.1`.  The user first sees a *plan*, which is the
daemon's dry run of the operation.  The plan's version is a digest of what the operation would stop
and replace.  The operation is refused if that digest has changed since the user saw the plan.
"""

import hashlib
import logging
from typing import Annotated, Literal

import msgspec

from swarmd.console.client import ID, Client, HttpError, Json
from swarmd.model.user import User

log = logging.getLogger(__name__)

_PATH = "/swarmd/operations"
#: The lists in the daemon's answer from which pages build the table of slots.
SLOT_LISTS = ("Homes", "Losses", "Mirrors", "Operations")
_PLANNED_FIELDS = ("Source", "Node", "Volumes", "Sharers", "StopsTask")
#: Stands for the mirror's copy, in place of a backup's id.
MIRROR = "mirror"
#: A slot's name that is safe in a path.
SLOT = rf"{ID}\.[1-9][0-9]{{0,8}}"


class SlotChange(msgspec.Struct, frozen=True, kw_only=True):
    """What a page asks for."""

    action: Literal["backup", "restore", "move"]
    slot: Annotated[str, msgspec.Meta(pattern=rf"\A{SLOT}\Z")]
    #: the leader chooses if it is empty
    node: str = ""
    #: the id of the backup to restore, or `MIRROR`
    backup: str = ""
    version: str = ""


class Cancellation(msgspec.Struct, frozen=True, kw_only=True):
    """A request to cancel an operation that is queued or under way."""

    id: Annotated[str, msgspec.Meta(pattern=rf"\A{ID}\Z")]


async def list_slots(client: Client) -> Json:
    """List what is known of the slots that the client may see."""
    answer = await client.get(_PATH)
    return {key: answer.get(key, []) for key in SLOT_LISTS}


async def list_backups(client: Client, slot: str) -> list[Json]:
    """List a slot's backups, oldest first."""
    backups: list[Json] = await client.get("/swarmd/backups", {"of": slot})
    return backups


async def plan(client: Client, _user: User, change: SlotChange) -> Json:
    """Describe how the operation would begin."""
    _, planned = await _prepare(client, change)
    return planned


async def apply(client: Client, user: User, change: SlotChange) -> None:
    """Queue an operation that was planned, for the node that the plan has named."""
    if not change.version:
        raise HttpError(400, "Plan the change first, and send the plan's version.")
    request, planned = await _prepare(client, change)
    if planned["version"] != change.version:
        raise HttpError(409, f"The plan for {change.slot} has changed. Cancel and start again.")
    await client.post(_PATH, request)
    log.info("%s requested the %s of %s", user.name, change.action, change.slot)


async def plan_cancellation(client: Client, _user: User, cancellation: Cancellation) -> Json:
    """Return a plan that says what becomes of the slot.  Raises HttpError if the operation has ended."""
    for operation in (await list_slots(client))["Operations"]:
        if operation["ID"] == cancellation.id and operation["Phase"] not in ("done", "failed"):
            return {"differences": [], "notes": "", "text": _describe_cancellation(operation)}
    raise HttpError(409, "This operation has already ended. Close this dialog to see how.")


def _describe_cancellation(operation: Json) -> str:
    slot = operation["Slot"]
    if operation["Phase"] == "switching" and operation["Source"] == operation["Node"]:
        return f"Some volumes may be switched already, so {slot} may go on with a mix of old and new data."
    return f"{slot} goes on with the data that it had."


async def cancel(client: Client, user: User, cancellation: Cancellation) -> None:
    """Cancel an operation unless it has ended.

    The check is needed because the API would also accept if the data had been replaced by now.
    """
    await plan_cancellation(client, user, cancellation)
    await client.delete(f"{_PATH}/{cancellation.id}")
    log.info("%s cancelled the operation %s", user.name, cancellation.id)


async def _prepare(client: Client, change: SlotChange) -> tuple[Json, Json]:
    """Return the request for the daemon, and the plan for the page."""
    request: Json = {"Action": change.action, "Slot": change.slot, "Node": change.node}
    backup = None
    is_home_down = False
    if change.action == "restore":
        homes = (await list_slots(client))["Homes"]
        is_home_down = any(
            home["Slot"] == change.slot and home["State"] == "down" for home in homes
        )
        request["IfLost"] = is_home_down
        if change.backup == MIRROR:
            request["Mirror"] = True
        else:
            backup = await _find_backup(client, change)
            request |= {"Backup": backup["ID"], "Mode": backup["Mode"]}
    answer = await client.post(_PATH, request, {"dry-run": "1"})
    operation = answer["Operation"]
    if not operation["Node"]:
        raise HttpError(409, f"The {operation['Title']} would be {operation['Text']}.")
    if change.action != "backup":
        request["Node"] = answer["NodeID"] or operation["Node"]
    facts = [request, *(operation.get(field) for field in _PLANNED_FIELDS)]
    return request, {
        "differences": [],
        "notes": "\n\n".join(answer["Warnings"]),
        "operation": operation,
        "backup": backup or operation.get("Backup"),
        "isHomeDown": is_home_down,
        "version": hashlib.sha256(msgspec.json.encode(facts)).hexdigest(),
    }


async def _find_backup(client: Client, change: SlotChange) -> Json:
    for backup in await list_backups(client, change.slot):
        if backup["ID"] == change.backup:
            return backup
    raise HttpError(404, f"{change.slot} has no such backup. Choose one from its list.")
