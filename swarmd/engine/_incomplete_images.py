"""Finds the volumes that an image declares although the engine's inspection leaves them out.

With the containerd store, a pull skips a layer that the engine has unpacked for another image.  The
image runs, but Engine 28 then shows it without its configuration (moby/moby#49784 and #51566).  A
container still gets that configuration, so one is created, read and removed, and never started.
"""

import asyncio

import msgspec

from swarmd.engine import observe
from swarmd.engine.calls import EngineCalls
from swarmd.errors import EngineError
from swarmd.ports.engine import EngineImage

#: The name is always the same, so that the next attempt removes a container that a crash has left.
_CONTAINER_NAME = "swarmd-inspects-image"


class IncompleteImages:
    """Completes the inspections of one engine's images."""

    def __init__(self, calls: EngineCalls) -> None:
        self._calls = calls
        self._lock = asyncio.Lock()
        #: The volumes that each image declares, by the image's id.
        self._volumes: dict[str, tuple[str, ...]] = {}

    async def complete(self, image: EngineImage) -> EngineImage:
        """Return the image with its volumes.  Raises EngineError."""
        is_complete = image.architecture or image.layers
        if is_complete:
            return image
        async with self._lock:
            if image.id not in self._volumes:
                try:
                    self._volumes[image.id] = await self._read_volumes(image.id)
                except EngineError as error:
                    if error.status != 404:
                        raise
                    # The image is for another platform or was just removed, so no task runs it.
                    return image
        return msgspec.structs.replace(image, volumes=self._volumes[image.id])

    async def _read_volumes(self, image_id: str) -> tuple[str, ...]:
        request = {
            "Image": image_id,
            "Entrypoint": ["/none"],
            "HostConfig": {"NetworkMode": "none"},
        }
        body = msgspec.json.encode(request)
        await self._remove_container()
        await self._calls.call("POST", "/containers/create", {"name": _CONTAINER_NAME}, body=body)
        try:
            inspected = await self._calls.call("GET", f"/containers/{_CONTAINER_NAME}/json")
        finally:
            await self._remove_container()
        return observe.declared_volumes(inspected)

    async def _remove_container(self) -> None:
        try:
            await self._calls.call("DELETE", f"/containers/{_CONTAINER_NAME}", {"v": "1"})
        except EngineError as error:
            if error.status != 404:
                raise
