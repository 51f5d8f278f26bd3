"""Reads a body that arrives in chunks."""

from collections.abc import AsyncIterable


async def up_to(most: int, pieces: AsyncIterable[bytes]) -> bytes:
    """Read to the end, or up to `most` bytes.  A single read would return only what has arrived."""
    data = bytearray()
    async for piece in pieces:
        data += piece
        if len(data) >= most:
            break
    return bytes(data[:most])
