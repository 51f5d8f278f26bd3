"""Sends a message by Apprise, in a process of its own.

The daemon therefore never loads Apprise and its plugins, and can end an attempt that hangs. The
address is passed in a memory file, so that no list of processes shows it.
"""

import asyncio

import msgspec

from swarmd.errors import PartlyDeliveredError, ProgramError, UnavailableError
from swarmd.health.notify.addresses import without
from swarmd.lib.printable import one_line
from swarmd.linux import programs
from swarmd.linux.background import own_command
from swarmd.ports import Seconds
from swarmd.ports.notifier import Message

#: The sender's exit status if no target has accepted the message.
FAILED = 1
#: The sender's exit status if only some targets have accepted it.
PARTLY = 3
_ATTEMPT_TIMEOUT_S: Seconds = 60.0
_MAX_ANSWER_CHARS = 300


class AppriseNotifier:
    """See `ports.notifier.Notifier`."""

    async def check(self, address: str) -> str:
        """As `Notifier.check`."""
        return await _run(address, None)

    async def send(self, address: str, message: Message) -> None:
        """As `Notifier.send`."""
        await _run(address, message)


async def _run(address: str, message: Message | None) -> str:
    lines = list[bytes]()
    try:
        with programs.in_memory(msgspec.json.encode([address, message])) as request:
            async with asyncio.timeout(_ATTEMPT_TIMEOUT_S):
                command = own_command("sender")
                ended = await programs.run(command, stdin=request.fileno(), stdout=lines.append)
    except TimeoutError:
        raise UnavailableError(f"it did not answer within {_ATTEMPT_TIMEOUT_S:.0f} s") from None
    except (OSError, ProgramError) as error:
        raise UnavailableError(f"the leader could not start its sender: {error}") from error
    answer = b" ".join(lines).decode(errors="replace")
    if ended.status:
        reason = answer or ": ".join((f"the sender {ended.how}", *list(ended.errors)[-1:]))
        failure = PartlyDeliveredError if ended.status == PARTLY else UnavailableError
        raise failure(one_line(without(address, reason))[:_MAX_ANSWER_CHARS])
    return one_line(answer)[:_MAX_ANSWER_CHARS]
