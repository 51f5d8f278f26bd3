"""Receivers of notifications that keep their messages, or fail."""

import asyncio

from swarmd.errors import PartlyDeliveredError, UnavailableError
from swarmd.ports import Seconds
from swarmd.ports.notifier import Message


class SimNotifier:
    """See `ports.notifier.Notifier`."""

    def __init__(self) -> None:
        #: The messages that each address has received, with their times.
        self.received: dict[str, list[tuple[Seconds, Message]]] = {}
        #: The addresses that are down, each with the time after which an attempt fails.
        self.down: dict[str, Seconds] = {}
        #: addresses with a second target that refuses all messages
        self.half_wrong: set[str] = set()

    async def check(self, address: str) -> str:
        """See `Notifier`."""
        if not address.startswith("json://"):
            raise UnavailableError("Unsupported URL")
        return "JSON"

    async def send(self, address: str, message: Message) -> None:
        """See `Notifier`."""
        await asyncio.sleep(self.down.get(address, 1.0))
        if address in self.down:
            raise UnavailableError("Connection refused")
        self.received.setdefault(address, []).append((asyncio.get_running_loop().time(), message))
        if address in self.half_wrong:
            raise PartlyDeliveredError("no such user")
