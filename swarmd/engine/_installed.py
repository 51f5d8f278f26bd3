"""Asks the engine about the files and the image of a container that Docker Compose has made."""

from collections.abc import AsyncGenerator
from typing import Any
from urllib.parse import quote

from swarmd.engine import compose, observe
from swarmd.engine.calls import EngineCalls
from swarmd.errors import EngineError
from swarmd.ports.compose import ComposeContainer, Writes
from swarmd.ports.engine import EngineImage

_EXPORT_SILENCE_S = 120.0


async def inspect_writes(calls: EngineCalls, container: ComposeContainer) -> Writes:
    """Implement `Engine.inspect_writes`."""
    path = f"/containers/{container.id}"
    inspected = observe.decoded(
        await calls.call("GET", f"{path}/json", {"size": "1"}), dict[str, Any]
    )
    targets = [mount["Destination"] for mount in inspected["Mounts"] or ()]
    targets += inspected["HostConfig"].get("Tmpfs") or ()
    targets += (mount.target for mount in container.mounts)
    changes = await calls.call("GET", f"{path}/changes")
    return Writes(
        directories=compose.list_written_directories(changes, targets),
        size_bytes=max(inspected.get("SizeRw") or 0, 0),
    )


async def export_directory(
    calls: EngineCalls, container_id: str, path: str
) -> AsyncGenerator[bytes]:
    """Implement `Engine.export_directory`.  The path's "/." makes the archive's names relative."""
    route = f"/containers/{container_id}/archive"
    query = {"path": f"{path}/."}
    async with calls.stream("GET", route, query, silence_s=_EXPORT_SILENCE_S) as answer:
        async for chunk in answer.content.iter_any():
            yield chunk


async def find_same_image(calls: EngineCalls, container: ComposeContainer) -> EngineImage | None:
    """Return the image that has the container's tag now, if it includes the container's manifest.

    In the containerd store each build has a new attestation, and so a new id.  The engine drops the
    former image, while Compose keeps a container whose content has not changed.
    """
    if not container.manifest_digest:
        return None
    try:
        route = f"/images/{quote(container.image, safe='/:@')}/json"
        data = await calls.call("GET", route, {"manifests": "1"})
    except EngineError as error:
        if error.status == 404:
            return None
        raise
    manifests = observe.decoded(data, dict[str, Any]).get("Manifests") or ()
    is_same = any(
        manifest["ID"] == container.manifest_digest and manifest["Available"]
        for manifest in manifests
    )
    return observe.image(data) if is_same else None
