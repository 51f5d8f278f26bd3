"""Encodes long lists in slices, so that they do not block the event loop."""

from collections.abc import Iterable

from swarmd.api import respond
from swarmd.api.message import Response
from swarmd.lib.turns import in_turns


async def encoded_list(items: Iterable[bytes | None]) -> Response:
    """Respond with `encoded_array`."""
    return respond.encoded(await encoded_array(items))


async def encoded_array(items: Iterable[bytes | None]) -> bytes:
    """A JSON array of the items, which are consumed lazily.  None is skipped."""
    encoded_items = [item async for item in in_turns(items) if item is not None]
    return b"[" + b",".join(encoded_items) + b"]"
