"""Finds the engine's content store, and reads the registry's manifests of a pulled image from it.

Docker's API does not return them, and the classic image store leaves them out of `docker save`.
"""

import asyncio
import contextlib
from pathlib import Path
lazy import tomllib

from swarmd.engine.archive import DIGEST, DOCUMENT_BYTES, manifests_under

_STORE = "io.containerd.content.v1.content"
_CONFIG = Path("/etc/containerd/config.toml")
_DEFAULT_DIR = "/var/lib/containerd"


async def containerd_dir() -> str:
    """Return the host's containerd data directory, which the engine's `data-root` does not move."""
    try:
        config = tomllib.loads(await asyncio.to_thread(_CONFIG.read_text))
    except OSError, ValueError:  # containerd needs no file, and does not start with a bad one
        return _DEFAULT_DIR
    return str(config.get("root") or _DEFAULT_DIR)


async def read_manifests(root_dir: str, digest: str) -> list[bytes]:
    """See `Engine.image_manifests`.  `root_dir` is the engine's data directory."""
    stores = (
        Path(root_dir, "content/data"),
        Path(root_dir, "containerd/daemon", _STORE),
        Path(await containerd_dir(), _STORE),
    )

    def read(blob_digest: str) -> bytes | None:
        if DIGEST.fullmatch(blob_digest):
            for store in stores:
                path = store.joinpath("blobs", *blob_digest.split(":"))
                with contextlib.suppress(OSError), path.open("rb") as file:
                    return file.read(DOCUMENT_BYTES)
        return None

    return await asyncio.to_thread(manifests_under, digest, read)
