"""The helpers of `test_tar` that other tests use too."""

import io
import subprocess
import tarfile
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

from swarmd.linux.storage import tar


def shell(folder: Path, script: str) -> bytes:
    return subprocess.check_output(["sh", "-ec", script], cwd=folder)


async def unpack(volume: Path, chunks: Iterable[bytes]) -> None:
    async def generate() -> AsyncIterator[bytes]:
        for chunk in chunks:
            yield chunk

    shell(volume.parent, f"mkdir {volume.name}")
    await tar.unpack(str(volume), generate())


def make_archive(*members: tuple[str, bytes, str]) -> bytes:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as archive:
        for name, kind, target in members:
            header = tarfile.TarInfo(name)
            header.type = kind
            header.linkname = target
            archive.addfile(header)
    return data.getvalue()
