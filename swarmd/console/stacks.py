"""Plans and deploys uploaded Compose files by running `swarmd stack` in a private directory.

So a file means the same here as on the command line.  It sees none of the console's variables.
"""

import asyncio
import contextlib
import hashlib
import logging
import os
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import msgspec

from swarmd.console.client import Client, HttpError, Json
from swarmd.defaults import USER_VARIABLE
from swarmd.model.user import User

log = logging.getLogger(__name__)

#: What Python needs to find swarmd.
_INHERITED = ("PATH", "PYTHONPATH")
#: Uploads may hold secrets, so they stay in memory.
_MEMORY = "/dev/shm"  # noqa: S108 - only as the parent of a private directory
_TIMEOUT_S = 300
#: The second is that of a plan with changes.
_SUCCESS = (0, 2)


class Upload(msgspec.Struct, frozen=True, kw_only=True):
    """A Compose file, with the files that it names."""

    stack: str
    #: the name of the Compose file among `files`
    main: str
    files: Annotated[dict[str, bytes], msgspec.Meta(max_length=200)]
    prune: bool = False
    #: of the plan that the user has seen
    version: str = ""


async def plan(client: Client, user: User, upload: Upload) -> Json:
    """What deploying would change."""
    with _unpacked(upload) as folder:
        output, notes = await _run(client, user, upload, folder, "plan", "--json")
    differences = msgspec.json.decode(output)
    if folder in output:
        raise HttpError(400, "An uploaded file cannot mount a relative path. Use an absolute path.")
    # Tasks move all the time; the user agrees to the changes of objects.
    changes = [
        {key: one[key] for key in ("Kind", "Name", "Action", "Fields")}
        for one in differences
        if one["Action"]
    ]
    version = hashlib.sha256(msgspec.json.encode(changes)).hexdigest()
    return {"differences": differences, "notes": notes, "version": version}


async def deploy(client: Client, user: User, upload: Upload) -> None:
    """Deploy, if the plan is still the one that the user has seen."""
    if (await plan(client, user, upload))["version"] != upload.version:
        raise HttpError(409, "The stack has changed since this plan. Go back and plan again.")
    with _unpacked(upload) as folder:
        await _run(client, user, upload, folder, "deploy", "--detach")
    log.info("%s deployed the stack %r", user.name, upload.stack)


@contextlib.contextmanager
def _unpacked(upload: Upload) -> Iterator[str]:
    if upload.main not in upload.files or "," in upload.main:
        raise HttpError(400, "Upload a Compose file whose name has no comma.")
    if not upload.stack.isprintable() or len(upload.stack) > 255:
        raise HttpError(400, "The stack's name is not valid.")
    with tempfile.TemporaryDirectory(prefix="swarmd-upload-", dir=_MEMORY) as folder:
        for name, data in upload.files.items():
            if not name.isprintable() or {"", ".", ".."} & set(name.split("/")):
                raise HttpError(400, f"{name!r} is not a path below the Compose file's directory.")
            try:
                Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
                Path(folder, name).write_bytes(data)
            except OSError as error:
                raise HttpError(400, f"Cannot store {name}: {error.strerror}.") from error
        yield folder


async def _run(
    client: Client, user: User, upload: Upload, folder: str, *command: str
) -> tuple[str, str]:
    """The command's standard output and standard error."""
    inherited = {name: os.environ[name] for name in _INHERITED if name in os.environ}
    # -P: import nothing from the current directory.
    module = () if getattr(sys, "frozen", False) else ("-P", "-m", "swarmd")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, *module, "--host", client.host, "stack", *command),
        *(f"--compose-file={folder}/{upload.main}", f"--prune={upload.prune}", "--", upload.stack),
        env={**inherited, USER_VARIABLE: user.name},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            output, errors = await process.communicate()
    except TimeoutError:
        raise HttpError(504, f"swarmd stack {command[0]} took over {_TIMEOUT_S} s.") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    notes = errors.decode(errors="replace").replace(f"{folder}/", "").strip()
    if process.returncode not in _SUCCESS:
        raise HttpError(400, notes)
    return output.decode(), notes
