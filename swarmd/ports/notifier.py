"""Mail, chat, push services and webhooks, to which the leader sends messages."""

from typing import Literal, Protocol

import msgspec

#: Apprise's words, by which receivers choose a colour or a sound.
MessageKind = Literal["info", "success", "warning", "failure"]


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """Plain text."""

    title: str
    body: str
    kind: MessageKind


class Notifier(Protocol):
    """Sends messages.

    Both calls raise UnavailableError, whose text has no secret of the address.
    """

    async def check(self, address: str) -> str:
        """Return the name of the service that the address leads to.  Sends nothing."""
        ...

    async def send(self, address: str, message: Message) -> None:
        """Return once all targets have accepted the message.  May raise PartlyDeliveredError."""
        ...
