"""Keeps the stack's files in step with changes that a user makes on a service's page.

In a project (see `projects`), a new number of replicas or a new image is written into the stored
Compose file, which is then deployed.  This requires the role `deploy`, and the deployment must
change nothing else; `chores` checks that.  In all other cases `actions` changes the service
directly, and the plan warns if the stack's next deployment can undo the change.
"""

import re
from collections.abc import Awaitable
from typing import Protocol

from swarmd.console import actions
from swarmd.console.actions import Action, Rollback, Scale, Update
from swarmd.console.applications import Chore, ServiceEdit
from swarmd.console.client import ID, Client, HttpError, Json
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.names import NAMESPACE_LABEL, STACK_IMAGE_LABEL
from swarmd.model.user import User, UserRole
from swarmd.old_errors import drop_rpc_prefix

_KEPT_SETTINGS = (
    "It keeps only a backup, mirror, fail-over, followed tag or route's guard that the files have "
    "never had."
)


class RunChore(Protocol):
    """Calls `applications.run`, within the user's limit of planner processes."""

    def __call__(
        self, client: Client, user: User, chore: Chore, *, is_applied: bool
    ) -> Awaitable[Json]:
        """Plan or apply the chore.  Raises HttpError."""


async def plan(client: Client, user: User, action: Action, run_chore: RunChore) -> Json:
    """Plan the action, as an edit of the stack's files if that is possible."""
    planned = await actions.plan(client, user, action)
    if not isinstance(action, Scale | Update | Rollback):
        return planned
    spec = (await client.get(f"/services/{action.id}"))["Spec"]
    if not (risk := _describe_undoing(spec, action)):
        return planned
    chore = _make_chore(spec, action)
    if chore and user.role.includes(UserRole.DEPLOY):
        try:
            return await run_chore(client, user, chore, is_applied=False)
        except HttpError as error:
            reason = drop_rpc_prefix(str(error)).rstrip(".")
            risk += f"\nThe console cannot write it into the files: {reason}."
    return {**planned, "risks": [risk]}


async def apply(client: Client, user: User, action: Action, run_chore: RunChore) -> None:
    """Carry out an action in the way that its plan has shown."""
    # A plan that edits the files has a digest as its version.  Other plans have a number.
    if not isinstance(action.version, str):
        await actions.apply(client, user, action)
        return
    spec = (await client.get(f"/services/{action.id}"))["Spec"]
    if (chore := _make_chore(spec, action, action.version)) is None:
        raise HttpError(409, "The service has changed since this plan. Cancel and start again.")
    await run_chore(client, user, chore, is_applied=True)


def _describe_undoing(spec: Json, action: Scale | Update | Rollback) -> str:
    """Describe how the stack's next deployment would undo the change, or return ""."""
    labels = spec.get("Labels") or {}
    stack = labels.get(NAMESPACE_LABEL)
    if not stack or STACK_IMAGE_LABEL not in labels:  # no file has deployed the service
        return ""
    if isinstance(action, Rollback):
        return f"The files of {stack} stay as they are, so their next deployment can undo this."
    undone = f"The next deployment of {stack} undoes this, unless its files say the same."
    if isinstance(action, Scale):
        return undone
    image = _find_new_image(spec, action.spec)
    if action.spec == spec or image == labels[STACK_IMAGE_LABEL]:
        return ""
    if image and labels.get(COMPOSE) == "yes":
        return (
            f"The files of {stack} still name {labels[STACK_IMAGE_LABEL]}. A deployment undoes "
            "this once they name another image, and one that pulls can undo it sooner."
        )
    return undone if action.spec.get("Labels") == labels else f"{undone} {_KEPT_SETTINGS}"


def _find_new_image(old: Json, new: Json) -> str:
    """Return the image of the new spec if that is its only change, and otherwise ""."""
    template = old["TaskTemplate"]
    container = template.get("ContainerSpec", {})
    match new:
        case {"TaskTemplate": {"ContainerSpec": {"Image": str(image)}}}:
            changed = {**template, "ContainerSpec": {**container, "Image": image}}
            if new != old and new == {**old, "TaskTemplate": changed}:
                return image
    return ""


def _make_chore(spec: Json, action: Action, version: str = "") -> Chore | None:
    """Return the action as an edit of the project's files, or None if it cannot be one."""
    labels = spec.get("Labels") or {}
    stack = labels.get(NAMESPACE_LABEL, "")
    if labels.get(COMPOSE) != "yes" or not re.fullmatch(ID, stack):
        return None
    value: int | str
    if isinstance(action, Scale):
        value = action.replicas
    elif isinstance(action, Update) and (image := _find_new_image(spec, action.spec)):
        value = image
    else:
        return None
    edit = ServiceEdit(service=spec["Name"], value=value)
    return Chore(stack=stack, action="edit-service", service_edit=edit, version=version)
