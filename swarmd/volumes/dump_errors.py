"""Hides a task's secrets in the error of a command that makes or loads its dump."""

import contextlib
import re
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from functools import partial

from swarmd.agent.files import read_secrets
from swarmd.agent.local import Local
from swarmd.agent.masking import HIDDEN, mask
from swarmd.errors import ProgramError
from swarmd.ports import MemoryFiles

#: Matches what `swarmd pipe` writes before the last bytes of the command's output, and the remains
#: of a character that was cut in two.
_BEFORE_OUTPUT = re.compile(r"( exited with -?[0-9]+: )\ufffd*")

ListTasks = Callable[[], Sequence[Local]]


@contextlib.asynccontextmanager
async def hide_task_secrets(
    memory: MemoryFiles, list_tasks: ListTasks, container_id: str
) -> AsyncIterator[None]:
    """Mask a ProgramError with all secrets of the container's task: a command may read any."""
    # The task may end with the command, and its files go with it.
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
