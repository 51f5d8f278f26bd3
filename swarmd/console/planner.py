"""Plans one upload, in a process that limits its memory and that the console can kill.

A thread would not do.  `compose.budget` bounds the load, but not the specs: a few lines can name a
large file thousands of times.  And a file on the host, such as a named pipe, can block for ever.
"""

import json
import resource
import sys
from collections.abc import Callable
from pathlib import Path

from swarmd.client.files import explained, payload_data, text
from swarmd.client.http import Json
from swarmd.client.planned import PlannedClient
from swarmd.deploy.files import load_files
from swarmd.deploy.messages import Messages
from swarmd.deploy.steps import Options, prepare, send
from swarmd.errors import SwarmError
from swarmd.lib.printable import in_lines


def main() -> None:
    """Read `memory_bytes` and the arguments of `_plan` as JSON, and write the outcome as JSON.

    The upload is the current directory.  After an error the plan is null, and the last note says why.
    """
    asked = json.load(sys.stdin)
    limit = asked.pop("memory_bytes")
    resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))
    notes: list[str] = []
    plan = None
    try:
        plan = _plan(notes.append, **asked)
    except SwarmError as error:
        notes.append(in_lines(str(error)))
    except OSError as error:
        notes.append(in_lines(explained(error)))
    except MemoryError:
        notes.append(f"Planning needs more than {limit >> 20} MiB of memory. Split the stack.")
    # A message may quote bytes of a file that are no UTF-8.
    shown = [note.encode(errors="backslashreplace").decode() for note in notes]
    json.dump({"plan": plan, "notes": shown}, sys.stdout)


def _plan(warn: Callable[[str], None], *, host: str, stack: str, file: str, prune: bool) -> Json:
    """Save the plan.  It uses no variables and no registry logins of this host."""
    messages = Messages(progress=lambda _: None, warn=warn)
    folder = Path(file).absolute().parent
    loaded, files = load_files([file], (), variables={}, folder=folder, read_text=text)
    client = PlannedClient(host)
    specs = prepare(client, stack, loaded, payload_data, messages)
    send(client, specs, Options(prune=prune), messages)
    return client.save(stack, files, warn)
