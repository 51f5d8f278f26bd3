"""Encodes long lists in slices, so that they do not block the event loop."""

import asyncio
from collections.abc import Iterable

from swarmd.api import respond
from swarmd.api.message import Response

#: How many objects are encoded before the event loop gets a turn: about ten milliseconds' worth.
SLICE = 250


async def encoded_list(items: Iterable[bytes | None]) -> Response:
    """Respond with `encoded_array`."""
    return respond.encoded(await encoded_array(items))


async def encoded_array(items: Iterable[bytes | None]) -> bytes:
    """A JSON array of the items, which are consumed lazily.  None is skipped."""
    encoded_items: list[bytes] = []
    for count, item in enumerate(items, 1):
        if item is not None:
            encoded_items.append(item)
        if count % SLICE == 0:
            await asyncio.sleep(0)
    return b"[" + b",".join(encoded_items) + b"]"
