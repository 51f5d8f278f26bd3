"""Removes an image, also from a disk that is completely full.

The classic store forgets a name, fails to write its list of names, and keeps the layers.  Nothing
would find that image again.  Once it has no name, its removal writes nothing.
"""

from collections.abc import Awaitable, Callable

from swarmd.errors import EngineError
from swarmd.ports.engine import EngineImage

_NO_SPACE = "no space left on device"


async def remove_image(
    reference: str,
    inspect: Callable[[str], Awaitable[EngineImage | None]],
    delete: Callable[[str], Awaitable[object]],
) -> None:
    """Call `delete` as often as it takes.  Raises EngineError."""
    if image := await inspect(reference):
        for _ in (*image.tags, *image.repo_digests):
            try:
                await delete(reference)
            except EngineError as error:
                if _NO_SPACE not in error.message:
                    raise
            else:
                return
            left = await inspect(image.id)
            if left is None or (left.tags and reference != image.id):
                return  # it is gone, or another name needs it
            reference = image.id
    await delete(reference)
