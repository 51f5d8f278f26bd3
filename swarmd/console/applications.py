"""Serves a stack's page: its source, its files, and requests to change the whole stack.

Such a change, for example a stop or a removal, is a `Chore`.  The module `chores` plans and applies
it in a child process (see `planner`).
"""

import hashlib
import logging
import re
import tempfile
from collections.abc import Sequence
from typing import Literal

import msgspec

from swarmd.compose.reading.envfile import format_variables
from swarmd.console._repository import NewRepository
from swarmd.console.access import require
from swarmd.console.client import Client, HttpError, Json
from swarmd.console.stacks import DEPLOY_TIMEOUT_S, PLANNER_TIMEOUT_S, StackChange, run_planner
from swarmd.deploy.sources import DeployedProject, decode_files, decode_project
from swarmd.model.deployment.files import StackFile
from swarmd.model.deployment.project import Source
from swarmd.model.deployment.stack import AtomicState
from swarmd.model.user import User, UserRole

log = logging.getLogger(__name__)

#: The roles for the actions that do not need the role deploy.
_ROLES = {
    **dict.fromkeys(("stop", "start"), UserRole.OPERATE),
    **dict.fromkeys(("protect", "unprotect", "trial"), UserRole.ADMINISTER),
}
#: Matches a git URL, also as `git@host:path`.  The groups are the scheme, host, port and path.
_REPOSITORY = re.compile(
    r"(?:(\w+)://)?(?:[^/@]*@)?([\w.-]+)(:\d+(?=/))?[:/](?!//)([\w./~-]+?)(?:\.git)?/?"
)


class ServiceEdit(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A new value for one service in its project's files."""

    #: The service's full name.
    service: str
    #: a number of replicas, or an image
    value: int | str


class Chore(StackChange, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A change of a whole stack.  A protection may also name a service."""

    action: Literal[
        "stop", "start", "remove", "pull", "edit", "edit-service", "protect", "unprotect", "trial"
    ]
    #: see `stored.Edit`
    texts: dict[str, str] = {}
    variables: str | None = None
    #: identifies the files from which the edit began
    base: str = ""
    service_edit: ServiceEdit | None = None
    #: The repository to create, if a protection is asked for in a swarm that has none.
    repository: NewRepository | None = None
    #: A protection makes no new pools, like `protect --pool-size 0`.
    is_without_pools: bool = False


def identify_files(deployed: DeployedProject) -> str:
    """Return a digest of the deployed files, which serves as the `base` of an edit."""
    return hashlib.sha256(msgspec.json.encode(deployed.files, order="sorted")).hexdigest()


def _link_repository(url: str) -> str:
    """Return the web address of a git repository, or "" for a local path."""
    if not (match := _REPOSITORY.fullmatch(url)):
        return ""
    scheme, host, port, path = match.groups("")
    return (
        f"{scheme}://{host}{port}/{path}"
        if scheme in ("http", "https")
        else f"https://{host}/{path}"
    )


async def _fetch(client: Client, stack: str) -> DeployedProject:
    project = await client.get(f"/swarmd/stacks/{stack}/project", {"files": "1"})
    return decode_project(project)


async def describe_source(client: Client, stack: str) -> Json:
    """Where the stack comes from, and whether the console can deploy it."""
    deployed = await _fetch(client, stack)
    branch = deployed.branch if deployed.source is Source.BRANCH else None
    return {
        "source": deployed.source,
        "isCompose": deployed.is_compose,
        "hasProtection": bool(deployed.protection),
        "isEditable": deployed.source is Source.FILES and deployed.inputs is not None,
        "branch": branch and {"name": branch.branch, "link": _link_repository(branch.url)},
    }


async def load_files(client: Client, stack: str) -> Json:
    """The stack's Compose files and variables."""
    deployed = await _fetch(client, stack)
    return {
        **_describe_files(deployed.files),
        "base": identify_files(deployed),
        "failedRevision": await _find_failed_revision(client, stack),
    }


async def load_revision_files(client: Client, stack: str, number: str) -> Json:
    """The files that a revision has deployed, with their variables if the leader tells them."""
    revision = await client.get(f"/swarmd/stacks/{stack}/revisions/{number}", {"inputs": "1"})
    return _describe_files(decode_files(revision["Files"]))


async def _find_failed_revision(client: Client, stack: str) -> int | None:
    """Return the number of the last deployment of files, if that was rolled back."""
    try:
        revisions = await client.get(f"/swarmd/stacks/{stack}/revisions")
    except HttpError as error:
        if error.status != 404:
            raise
        return None
    for revision in reversed(revisions):
        if revision["FileNames"] and "rollback" not in revision["Action"]:
            state = (revision.get("Atomic") or {}).get("State")
            return revision["Number"] if state == AtomicState.UNDONE else None
    return None


def _describe_files(stored: Sequence[StackFile]) -> Json:
    files = {"texts": {file.name: file.text for file in stored}}
    if not stored or (inputs := stored[0].inputs) is None:
        return files
    return {
        **files,
        "envFiles": inputs.env_files,
        "variables": format_variables(inputs.variables),
        "withheld": inputs.withheld,
        "edited": inputs.edited,
    }


async def list_protections(client: Client) -> list[Json]:
    """How well the data of each service is protected."""
    answer = await client.get("/swarmd/operations", {"protection": "1"})
    return list(answer["Protections"])


async def run(client: Client, user: User, chore: Chore, *, is_applied: bool) -> Json:
    """Plan the change, or apply the plan that the user has seen."""
    require(user, _ROLES.get(chore.action, UserRole.DEPLOY))
    if is_applied != bool(chore.version):
        raise HttpError(400, "Plan the change first, and send the plan's version to apply it.")
    with tempfile.TemporaryDirectory(prefix="swarmd-chore-") as folder:
        timeout_s = DEPLOY_TIMEOUT_S if is_applied else PLANNER_TIMEOUT_S
        output = await run_planner(client, {"chore": chore}, folder, timeout_s)
    if output["plan"] is None:
        raise HttpError(400, output["notes"][-1])
    if is_applied:
        log.info("%s applied %s to the stack %s", user.name, chore.action, chore.stack)
    return dict(output["plan"])
