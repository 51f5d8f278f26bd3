"""Reads small files of a container that need not run."""

import io
import posixpath
lazy import tarfile

from swarmd.engine.calls import EngineCalls
from swarmd.errors import EngineError

_MAX_ARCHIVE_BYTES = 256 << 10
_MAX_LINKS = 4


async def read_text(calls: EngineCalls, container_id: str, path: str) -> str:
    """Implement `Engine.read_text`."""
    for _ in range(_MAX_LINKS):
        archive = await _fetch_archive(calls, container_id, path)
        if not archive:
            break
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            member = tar.next()
            if member and member.issym():
                path = posixpath.join(posixpath.dirname(path), member.linkname)
                continue
            file = member and tar.extractfile(member)
            return file.read().decode(errors="replace") if file else ""
    return ""


async def _fetch_archive(calls: EngineCalls, container_id: str, path: str) -> bytes:
    """Return the tar archive of a path, or nothing if the path is missing or too large."""
    route = f"/containers/{container_id}/archive"
    archive = bytearray()
    try:
        async with calls.stream("GET", route, {"path": path}) as answer:
            async for chunk in answer.content.iter_any():
                archive += chunk
                if len(archive) > _MAX_ARCHIVE_BYTES:
                    return b""
    except EngineError as error:
        if error.status == 404:
            return b""
        raise
    return bytes(archive)
