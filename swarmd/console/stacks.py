"""Deploys uploaded Compose files, and rolls stacks back.

The child process of `planner` reads an upload in a private directory, with the same steps as the
command line, and saves a plan.  Deploying applies that saved plan.  A stack that `swarmd up` has
created (a *project*) cannot have a saved plan; see `projects`.
"""

import asyncio
import contextlib
import hashlib
import logging
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated
from urllib.parse import quote

import msgspec

from swarmd.console.client import ID, Client, HttpError, Json
from swarmd.lib.printable import in_lines
from swarmd.linux.background import own_command
from swarmd.model.names import BUILT, built_prefix
from swarmd.model.user import User

log = logging.getLogger(__name__)

#: Uploads may hold secrets, so they stay in memory.  macOS has no such folder.
_MEMORY_FOLDER = "/dev/shm"  # noqa: S108 - only as the parent of a private directory
PLANNER_TIMEOUT_S = 300
#: A project's deployment pulls images.
DEPLOY_TIMEOUT_S = 1800
#: How the version of a project's plan begins.
PROJECT_VERSION = "project-"
#: The memory limit of the planner, which runs on a manager.
_PLANNER_MEMORY_BYTES = 1 << 30


class StackChange(msgspec.Struct, frozen=True, kw_only=True):
    """A change of a stack."""

    stack: str
    #: identifies the plan that the user has seen
    version: str = ""

    def __post_init__(self) -> None:
        if not re.fullmatch(ID, self.stack):
            raise ValueError("a stack's name has only letters, digits, - and _")


class Upload(StackChange, frozen=True, kw_only=True):
    """A Compose file, with the files that it names."""

    #: the name of the Compose file among `files`
    main: str
    files: Annotated[dict[str, bytes], msgspec.Meta(max_length=200)]
    prune: bool = False


class Consent(StackChange, frozen=True, kw_only=True):
    """A user's consent to the plan of an upload.  For a project, it carries the upload again."""

    main: str = ""
    files: Annotated[dict[str, bytes], msgspec.Meta(max_length=200)] = {}
    prune: bool = False


class StackRollback(StackChange, frozen=True, kw_only=True):
    """A return to an earlier revision."""

    to: int
    with_data: bool = False

    @property
    def query(self) -> dict[str, str]:
        """The query parameters for the API."""
        return {"to": str(self.to), **({"with-data": "1"} if self.with_data else {})}


async def _run_upload(
    client: Client, user: User, upload: Upload, version: str = ""
) -> tuple[Json, str, str]:
    """Return the planner's result, its notes, and the folder that it had.  Raises HttpError."""
    job = {
        "may_read_host": user.rights.is_root,
        "stack": upload.stack,
        "file": upload.main,
        "prune": upload.prune,
        "version": version,
    }
    with _unpacked(upload) as folder:
        timeout_s = DEPLOY_TIMEOUT_S if version else PLANNER_TIMEOUT_S
        output = await run_planner(client, job, folder, timeout_s)
    notes = "\n".join(output["notes"]).replace(f"{folder}/", "").strip()
    if output["plan"] is None:
        raise HttpError(400, notes)
    return output["plan"], notes, folder


async def plan(client: Client, user: User, upload: Upload) -> Json:
    """Return what deploying the upload would change."""
    planned, notes, folder = await _run_upload(client, user, upload)
    differences = planned["Differences"]
    plan_id = planned.get("ID", "")
    if folder.encode() in msgspec.json.encode(differences):
        raise HttpError(400, "An uploaded file cannot mount a relative path. Use an absolute path.")
    if not plan_id and any(difference["Action"] for difference in differences):
        raise HttpError(409, f"{notes}\nDeploy this file with swarmd stack deploy.")
    # Services with the same image repeat its warning.
    paragraphs = dict.fromkeys(notes.split("\n\n"))
    return {
        "differences": differences if plan_id else [],
        "notes": "\n\n".join(paragraphs),
        "version": plan_id,
        "lines": planned.get("Lines", []),
    }


async def deploy(client: Client, user: User, planned: StackChange) -> None:
    """Apply a plan, unless it is out of date."""
    if isinstance(planned, Consent) and planned.version.startswith(PROJECT_VERSION):
        upload = Upload(**msgspec.structs.asdict(planned))
        await _run_upload(client, user, upload, planned.version)
    else:
        path = f"/swarmd/stacks/{planned.stack}/apply"
        await client.post(path, query={"plan": planned.version})
    log.info("%s deployed the stack %s", user.name, planned.stack)


async def plan_rollback(client: Client, user: User, asked: StackRollback) -> Json:
    """What the rollback would change.  Raises HttpError if one of its images is gone."""
    rollback_plan = await client.get(f"/swarmd/stacks/{asked.stack}/rollback", asked.query)
    data = rollback_plan.get("Data", [])
    image_warnings = [
        note
        for image in rollback_plan["Images"]
        if (note := await _check_image(client, user, asked, image))
    ]
    # Tasks move all the time; the user agrees to the changes of objects.
    keys = ("Kind", "Name", "Action", "Fields")
    changes = [
        [difference[key] for key in keys]
        for difference in rollback_plan["Differences"]
        if difference["Action"]
    ]
    return {
        "differences": rollback_plan["Differences"],
        "notes": "\n\n".join([*rollback_plan["Warnings"], *image_warnings]),
        "data": data,
        "version": hashlib.sha256(msgspec.json.encode([changes, data])).hexdigest(),
    }


async def _check_built(client: Client, stack: str, image: str) -> None:
    """Raise HttpError if no node or backup has a built image.

    The swarm reports only on the stack's own images, so others are not checked.
    """
    if not image.startswith(built_prefix(stack)):
        return
    copies = await client.get(f"/swarmd/stacks/{stack}/images", {"name": image})
    if not (copies["Nodes"] or copies.get("IsBackedUp")):
        raise HttpError(
            409,
            f"No node that answers has the image {image}.\nNothing was changed. Start a node that "
            "has it, or deploy the sources of that revision with --build.",
        )


async def _check_image(client: Client, user: User, rollback: StackRollback, image: str) -> str:
    """Return a warning unless the image's registry has it.  Raises HttpError if it is gone."""
    if image.startswith(BUILT):
        await _check_built(client, rollback.stack, image)
        return ""
    name = quote(image, safe="/:@")
    warning = f"The image {image} was not found on a registry. Only nodes that have it can run it."
    try:
        await client.get(f"/distribution/{name}/json")
    except HttpError as refusal:
        if not user.rights.is_root:  # it may not look at the manager's images
            return warning
        try:
            await client.get(f"/images/{name}/json")
        except HttpError as error:
            if error.status != 404:
                raise
            raise HttpError(
                409,
                f"The image {image} is not available: {refusal}\n"
                "Nothing was changed. Push the image again. If its registry needs a login, run "
                f"`swarmd stack rollback {rollback.stack} {rollback.to}`. "
                "Add --no-resolve-image if the nodes still have the image.",
            ) from None
        return warning
    return ""


async def roll_back(client: Client, user: User, asked: StackRollback) -> None:
    """Roll back, if the plan is still the one that the user has seen."""
    if (await plan_rollback(client, user, asked))["version"] != asked.version:
        raise HttpError(409, "The stack has changed since this plan. Cancel and start again.")
    path = f"/swarmd/stacks/{asked.stack}/rollback"
    await client.post(path, query=asked.query)
    log.info("%s rolled the stack %s back to revision %d", user.name, asked.stack, asked.to)


@contextlib.contextmanager
def _unpacked(upload: Upload) -> Iterator[str]:
    if upload.main not in upload.files or "," in upload.main:
        raise HttpError(400, "Upload a Compose file whose name has no comma.")
    parent = None if sys.platform == "darwin" else _MEMORY_FOLDER
    with tempfile.TemporaryDirectory(prefix="swarmd-upload-", dir=parent) as folder:
        for name, data in upload.files.items():
            if not name.isprintable() or {"", ".", ".."} & set(name.split("/")):
                raise HttpError(400, f"{name!r} is not a path below the uploaded directory.")
            try:
                Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
                Path(folder, name).write_bytes(data)
            except OSError as error:
                raise HttpError(400, f"Cannot store {name}: {error.strerror}.") from error
        yield folder


def _absolute(host: str) -> str:
    """Return the daemon's address in a form that works from another directory."""
    if host.startswith("unix://"):
        return f"unix://{Path(host.removeprefix('unix://')).absolute()}"
    return host


def _environment() -> dict[str, str]:
    """Return the planner's environment.  Paths are absolute, so no uploaded file is imported."""
    return {"PYTHONPATH": os.pathsep.join(str(Path(folder).absolute()) for folder in sys.path)}


async def run_planner(client: Client, job: Json, folder: str, timeout_s: int) -> Json:
    """Run `planner.main` in a temporary folder, and return what it prints."""
    planner_input = {
        "host": _absolute(client.host),
        "headers": client.headers,
        "memory_bytes": _PLANNER_MEMORY_BYTES,
        **job,
    }
    process = await asyncio.create_subprocess_exec(
        *own_command("planner"),
        cwd=folder,
        env={**_environment(), "TMPDIR": folder},  # a killed process leaves no files
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(timeout_s):
            output, errors = await process.communicate(msgspec.json.encode(planner_input))
    except TimeoutError:
        raise HttpError(504, f"This took more than {timeout_s} seconds, and was stopped.") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        log.error("the planner failed:\n%s", in_lines(errors.decode(errors="replace")))
        raise HttpError(
            500, f"Planning failed with exit status {process.returncode}. See the console's log."
        )
    return msgspec.json.decode(output, type=Json)
