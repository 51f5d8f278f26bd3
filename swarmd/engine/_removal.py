"""Removes images and partial pulls, also from a disk that is completely full.

The classic store forgets a name, fails to write its list of names, and keeps the layers.  Nothing
would find that image again.  Once it has no name, its removal writes nothing.
"""

import asyncio
from collections.abc import Awaitable, Callable

from swarmd.engine import observe
from swarmd.engine.calls import EngineCalls
from swarmd.errors import EngineError
from swarmd.linux.storage.free_space import commit_deletions, is_nearly_full
from swarmd.ports.engine import EngineImage, EngineInfo

_NO_SPACE = "no space left on device"
#: The filter of a prune that removes no image.
_NO_IMAGE = {"filters": '{"label":["swarmd.matches-no-image"]}'}


async def remove_image(
    reference: str,
    inspect: Callable[[str], Awaitable[EngineImage | None]],
    delete: Callable[[str], Awaitable[object]],
) -> None:
    """Remove an image, repeating `delete` while a full disk makes it fail.  Raises EngineError."""
    if image := await inspect(reference):
        for _ in (*image.tags, *image.repo_digests):
            try:
                await delete(reference)
            except EngineError as error:
                if _NO_SPACE not in error.message:
                    raise
            else:
                return
            remaining = await inspect(image.id)
            if remaining is None or (remaining.tags and reference != image.id):
                return  # The image is gone, or another name needs it.
            reference = image.id
    await delete(reference)


async def discard_partial_pulls(
    calls: EngineCalls, fetch_info: Callable[[], Awaitable[EngineInfo]]
) -> None:
    """Free the space of cancelled pulls if the disk is nearly full.

    From Engine 27.4 on, the containerd store keeps a cancelled pull for 8 hours, or until a prune.
    A prune may also fail the pulls in progress, so only a nearly full disk gets one.
    """
    if not observe.has_containerd_store(await calls.call("GET", "/info")):
        return
    folder = (await fetch_info()).image_dir
    if await asyncio.to_thread(is_nearly_full, folder):
        await calls.call("POST", "/images/prune", _NO_IMAGE)
        await asyncio.to_thread(commit_deletions, folder)
