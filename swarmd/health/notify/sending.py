"""Sends a message by Apprise, in a process of its own.

So the daemon never loads Apprise and its plugins, and can end an attempt that hangs.  The address
travels in a memory file, where no list of processes shows it.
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

#: Exit statuses of the sender: no target has accepted the message, or only some have.
FAILED = 1
PARTLY = 3
_ATTEMPT_S: Seconds = 60.0
_ANSWER_CHARS = 300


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
        with programs.in_memory(msgspec.json.encode([address, message])) as order:
            async with asyncio.timeout(_ATTEMPT_S):
                command = own_command("sender")
                ended = await programs.run(command, stdin=order.fileno(), stdout=lines.append)
    except TimeoutError:
        raise UnavailableError(f"it did not answer within {_ATTEMPT_S:.0f} s") from None
    except (OSError, ProgramError) as error:
        raise UnavailableError(f"the leader could not start its sender: {error}") from error
    answer = b" ".join(lines).decode(errors="replace")
    if ended.status:
        why = answer or ": ".join((f"the sender {ended.how}", *list(ended.errors)[-1:]))
        failure = PartlyDeliveredError if ended.status == PARTLY else UnavailableError
        raise failure(one_line(without(address, why))[:_ANSWER_CHARS])
    return one_line(answer)[:_ANSWER_CHARS]
