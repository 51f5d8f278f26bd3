"""Hides a task's secrets in the error message of a backup or restore command.

A backup can run a command in a task's container to dump a database, and a restore runs another
command to load that dump.  If such a command fails, its output is shown to users, and may contain
the task's secrets.
"""

import contextlib
import re
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from functools import partial

from swarmd.agent.files import read_secrets
from swarmd.agent.local import Local
from swarmd.agent.masking import mask
from swarmd.errors import ProgramError
from swarmd.lib.redact import HIDDEN
from swarmd.ports import MemoryFiles

#: Matches what `swarmd pipe` writes before the last bytes of the command's output, and the remains
#: of a character that was cut in two.
_BEFORE_OUTPUT = re.compile(r"( exited with -?[0-9]+: )\ufffd*")

ListTasks = Callable[[], Sequence[Local]]


@contextlib.asynccontextmanager
async def hide_task_secrets(
    memory: MemoryFiles, list_tasks: ListTasks, container_id: str
) -> AsyncIterator[None]:
    """Mask the task's secrets in a ProgramError that is raised in the block.

    All secrets of the task are masked, because a command in its container can read any of them.
    """
    # Read the secrets first: the task may end with the command, and its files are then deleted.
    secrets = await _find_secrets(memory, list_tasks(), container_id)
    try:
        yield
    except ProgramError as error:
        if secrets is None:  # after a restart, the agent may learn of the task late
            secrets = await _find_secrets(memory, list_tasks(), container_id)
        raise ProgramError(await memory.run(partial(_mask_error, str(error), secrets))) from None


async def _find_secrets(
    memory: MemoryFiles, tasks: Sequence[Local], container_id: str
) -> Collection[bytes] | None:
    for local in tasks:
        if local.memory.container_id == container_id:
            with contextlib.suppress(OSError):
                return (await read_secrets(memory, local.task.id, local.spec)).values()
    return None


def _mask_error(text: str, secrets: Collection[bytes] | None) -> str:
    """Mask the secrets in an error, or hide the command's whole output if they are unknown.

    The output is masked on its own, because it may begin in the middle of a secret.
    """
    match = _BEFORE_OUTPUT.search(text)
    if match is None:
        return mask(text, secrets or ())
    output = text[match.end() :]
    return text[: match.end(1)] + (HIDDEN if secrets is None else mask(output, secrets))
