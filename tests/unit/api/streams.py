"""Reads responses that are streams."""

from collections.abc import Sequence

from swarmd.api.message import Response


async def body_of(answer: Response) -> bytes:
    """The whole body of a stream."""
    if isinstance(answer.body, bytes):
        return answer.body
    return b"".join([piece async for piece in answer.body])


def frames(data: bytes) -> Sequence[tuple[int, bytes]]:
    """A multiplexed stream taken apart."""
    found = []
    while data:
        size = int.from_bytes(data[4:8], "big")
        found.append((data[0], data[8 : 8 + size]))
        data = data[8 + size :]
    return found
