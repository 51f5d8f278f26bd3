"""Removes images and partial pulls, also from a disk that is completely full.

On a full disk, the classic image store fails halfway through a removal: it forgets one of the
image's names, cannot write its list of names, and keeps the layers.  Nothing would find that image
again.  So the removal is repeated by id.  Each attempt drops another name, and once the image has no
name left, its removal writes nothing and succeeds.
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
        name_count = len(image.tags) + len(image.repo_digests)
        for _ in range(name_count):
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
    A prune may also make the pulls in progress fail, so it is done only if the disk is nearly full.
    """
    if not observe.has_containerd_store(await calls.call("GET", "/info")):
        return
    folder = (await fetch_info()).image_dir
    if await asyncio.to_thread(is_nearly_full, folder):
        await calls.call("POST", "/images/prune", _NO_IMAGE)
        await asyncio.to_thread(commit_deletions, folder)
