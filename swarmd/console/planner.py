"""The child process in which the console handles one upload, app template or chore (`chores`).

The process limits its own memory, and the console can kill it.  A thread would allow neither.
`compose.reading.budget` limits the loading of a file, but not the size of the resulting specs: a
few lines can name a large file thousands of times.  Reading a file on the host, such as a named
pipe, can also block for ever.
"""

import json
import os
import resource
import sys
from collections.abc import Callable
from pathlib import Path

from swarmd.client.files import explained, payload_data, text
from swarmd.client.http import Client, Json
from swarmd.client.planned import PlannedClient
from swarmd.deploy.facts import fetch_project
from swarmd.deploy.files import load_files
from swarmd.deploy.messages import Messages
from swarmd.deploy.steps import Options, prepare, send
from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError
from swarmd.lib.printable import in_lines
from swarmd.model.deployment.project import Source
lazy from swarmd.console import chores, installer, projects


def main() -> None:
    """Read `memory_bytes`, `host`, `headers` and a job from stdin, and print the outcome, as JSON.

    The job is an `app` for `installer`, a `chore`, or the options for the upload in the current
    directory.  After an error the plan is null, and the last note says why.
    """
    job = json.load(sys.stdin)
    memory_bytes = job.pop("memory_bytes")
    if sys.platform != "darwin":  # macOS refuses the limit, and is no manager
        resource.setrlimit(resource.RLIMIT_DATA, (memory_bytes, memory_bytes))
    host = job.pop("host")
    # On the class: a deployment makes further clients, and each must have only the user's rights.
    Client.own_headers = job.pop("headers")
    notes: list[str] = []
    plan = None
    try:
        if "app" in job:
            plan = installer.run(Client(host), job["app"], notes.append)
        elif "chore" in job:
            plan = chores.run(Client(host), job["chore"])
        else:
            plan = _handle_upload(Client(host), notes.append, job)
    except SwarmError as error:
        advice = ". Show the plan again." if error.code is ErrorCode.PLAN_OUTDATED else ""
        notes.append(in_lines(f"{error}{advice}"))
    except OSError as error:
        notes.append(in_lines(explained(error)))
    except MemoryError:
        notes.append(
            f"Planning needs more than {memory_bytes >> 20} MiB of memory. Split the stack."
        )
    # A message may quote bytes of a file that are no UTF-8.
    valid_notes = [note.encode(errors="backslashreplace").decode() for note in notes]
    json.dump({"plan": plan, "notes": valid_notes}, sys.stdout)


def _handle_upload(client: Client, warn: Callable[[str], None], job: Json) -> Json:
    """A stack keeps the meaning that its files have had: Compose's, or that of `stack deploy`."""
    deployed = fetch_project(client, job["stack"])
    job = {"version": "", **job}
    if deployed.is_compose or deployed.source is not Source.FILES or job["version"]:
        return projects.run(client, job, deployed, warn)
    del job["version"]
    return _plan(PlannedClient(client.host), warn, **job)


def _resolve_in_upload(name: str) -> str:
    """Return the path of a file in the upload, which has no links.  Raises InvalidArgumentError."""
    path = Path(os.path.normpath(Path.cwd() / name))
    if not path.is_relative_to(Path.cwd()):
        raise InvalidArgumentError(
            f"{path} is outside the upload, and only the role administer may read the manager's "
            "files: upload the file too, and name it by a relative path"
        )
    return str(path)


def _plan(
    client: PlannedClient,
    warn: Callable[[str], None],
    *,
    may_read_host: bool,
    stack: str,
    file: str,
    prune: bool,
) -> Json:
    """Save the plan.  It uses no variables and no registry logins of this host."""
    messages = Messages(progress=lambda _: None, warn=warn)
    folder = Path(file).absolute().parent
    resolve_path: Callable[[str], str] = str if may_read_host else _resolve_in_upload
    loaded, files = load_files(
        [file], (), variables={}, folder=folder, read_text=lambda name: text(resolve_path(name))
    )
    specs = prepare(
        client, stack, loaded, lambda name, kind: payload_data(resolve_path(name), kind), messages
    )
    send(client, specs, Options(prune=prune), messages)
    return client.save(stack, files, warn)
