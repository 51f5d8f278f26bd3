"""Deploys uploaded Compose files, and rolls stacks back.

`swarmd stack plan` reads an upload in a private directory, so a file means the same here as on the
command line.  It sees none of the console's variables.  Deploying applies the plan that it saved.
"""

import asyncio
import contextlib
import hashlib
import logging
import os
import re
import resource
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated
from urllib.parse import quote

import msgspec

from swarmd.console.client import ID, Client, HttpError, Json
from swarmd.model.user import User

log = logging.getLogger(__name__)

#: Uploads may hold secrets, so they stay in memory.
_MEMORY = "/dev/shm"  # noqa: S108 - only as the parent of a private directory
_TIMEOUT_S = 300
#: What planning may allocate: it runs on a manager.
_MEMORY_BYTES = 1 << 30
#: The second is the exit status of a plan with changes.
_SUCCESS = (0, 2)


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


class StackRollback(StackChange, frozen=True, kw_only=True):
    """A return to an earlier revision."""

    to: int


async def plan(client: Client, _user: User, upload: Upload) -> Json:
    """What deploying would change."""
    with _unpacked(upload) as folder, tempfile.NamedTemporaryFile("r", dir=_MEMORY) as id_file:
        output, notes = await _run_plan(client.host, upload, folder, id_file.name)
        saved = id_file.read()
    if folder in output:
        raise HttpError(400, "An uploaded file cannot mount a relative path. Use an absolute path.")
    differences = msgspec.json.decode(output)
    if not saved and any(one["Action"] for one in differences):
        raise HttpError(409, f"{notes}\nDeploy this file with swarmd stack deploy.")
    # Services with the same image repeat its warning.
    paragraphs = dict.fromkeys(notes.split("\n\n"))
    return {
        "differences": differences if saved else [],
        "notes": "\n\n".join(paragraphs),
        "version": saved,
    }


async def deploy(client: Client, user: User, planned: StackChange) -> None:
    """Apply a saved plan.  The daemon refuses one that is out of date."""
    path = f"/swarmd/stacks/{planned.stack}/apply"
    await client.post(path, query={"plan": planned.version}, user=user.name)
    log.info("%s deployed the stack %s", user.name, planned.stack)


async def plan_rollback(client: Client, _user: User, asked: StackRollback) -> Json:
    """What the rollback would change.  Raises HttpError if one of its images is gone."""
    found = await client.get(f"/swarmd/stacks/{asked.stack}/rollback", {"to": str(asked.to)})
    images = [note for one in found["Images"] if (note := await _check_image(client, asked, one))]
    # Tasks move all the time; the user agrees to the changes of objects.
    keys = ("Kind", "Name", "Action", "Fields")
    changes = [[one[key] for key in keys] for one in found["Differences"] if one["Action"]]
    return {
        "differences": found["Differences"],
        "notes": "\n".join([*found["Warnings"], *images]),
        "version": hashlib.sha256(msgspec.json.encode(changes)).hexdigest(),
    }


async def _check_image(client: Client, asked: StackRollback, image: str) -> str:
    """A warning if only this manager has the image; empty if its registry has it."""
    name = quote(image, safe="/:@")
    try:
        await client.get(f"/distribution/{name}/json")
    except HttpError as refusal:
        try:
            await client.get(f"/images/{name}/json")
        except HttpError as error:
            if error.status != 404:
                raise
            raise HttpError(
                409,
                f"The image {image} is not available: {refusal}\n"
                "Nothing was changed. Push the image again. If its registry needs a login, run "
                f"`swarmd stack rollback {asked.stack} {asked.to}`. "
                "Add --no-resolve-image if the nodes still have the image.",
            ) from None
        return f"The image {image} was not found on a registry. Only nodes that have it can run it."
    return ""


async def roll_back(client: Client, user: User, asked: StackRollback) -> None:
    """Roll back, if the plan is still the one that the user has seen."""
    if (await plan_rollback(client, user, asked))["version"] != asked.version:
        raise HttpError(409, "The stack has changed since this plan. Cancel and start again.")
    path = f"/swarmd/stacks/{asked.stack}/rollback"
    await client.post(path, query={"to": str(asked.to)}, user=user.name)
    log.info("%s rolled the stack %s back to revision %d", user.name, asked.stack, asked.to)


@contextlib.contextmanager
def _unpacked(upload: Upload) -> Iterator[str]:
    if upload.main not in upload.files or "," in upload.main:
        raise HttpError(400, "Upload a Compose file whose name has no comma.")
    with tempfile.TemporaryDirectory(prefix="swarmd-upload-", dir=_MEMORY) as folder:
        for name, data in upload.files.items():
            if not name.isprintable() or {"", ".", ".."} & set(name.split("/")):
                raise HttpError(400, f"{name!r} is not a path below the uploaded directory.")
            try:
                Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
                Path(folder, name).write_bytes(data)
            except OSError as error:
                raise HttpError(400, f"Cannot store {name}: {error.strerror}.") from error
        yield folder


def _swarmd(host: str) -> tuple[list[str], dict[str, str]]:
    """Arguments and environment that run this swarmd from another directory."""
    if host.startswith("unix://"):
        host = f"unix://{Path(host.removeprefix('unix://')).absolute()}"
    if getattr(sys, "frozen", False):
        return [sys.executable, "--host", host], {}
    # -P and absolute paths: Python must not import an uploaded file.
    paths = os.pathsep.join(str(Path(one).absolute()) for one in sys.path)
    return [sys.executable, "-P", "-m", "swarmd", "--host", host], {"PYTHONPATH": paths}


async def _run_plan(host: str, upload: Upload, folder: str, id_file: str) -> tuple[str, str]:
    """The command's standard output and standard error."""
    program, environment = _swarmd(host)
    flags = ("--json", f"--compose-file={upload.main}", f"--prune={upload.prune}")
    process = await asyncio.create_subprocess_exec(
        *(*program, "stack", "plan", *flags, f"--id-file={id_file}", upload.stack),
        cwd=folder,
        env=environment,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        with contextlib.suppress(ProcessLookupError):  # it has already ended
            resource.prlimit(process.pid, resource.RLIMIT_DATA, (_MEMORY_BYTES, _MEMORY_BYTES))
        async with asyncio.timeout(_TIMEOUT_S):
            output, errors = await process.communicate()
    except TimeoutError:
        raise HttpError(504, f"Planning took more than {_TIMEOUT_S} seconds.") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    notes = errors.decode(errors="replace").replace(f"{folder}/", "").strip()
    if process.returncode not in _SUCCESS:
        raise HttpError(400, notes)
    return output.decode(), notes
