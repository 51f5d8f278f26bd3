"""Renew packaging/archives.lock: conda-forge's newest Python of our version, and Debian's restic.

Usage, on Debian: `python -m tools.lock_archives`.  apt checks the signature of restic's hash.
"""

import asyncio
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec
import rattler

from swarmd.packager.downloads import DEBIAN
from swarmd.packager.runtime import CONDA_PLATFORMS, GLIBC_VERSION, PYTHON_VERSION
from swarmd.packager.sources import ARCHITECTURES, ARCHIVES_LOCK, Archive, Archives

#: Python, and what the parts of it that the package keeps are linked to.
_CONDA_PACKAGES = (
    *("python", "bzip2", "libexpat", "libffi", "liblzma", "libmpdec", "libuuid", "libzlib"),
    *("openssl", "zstd"),
)
#: Debian 13's restic 0.18 hangs on a full repository, and cannot write to CIFS.
_RESTIC_SUITE = "forky"


async def _lock_python(architecture: str) -> tuple[Archive, ...]:
    host = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in (("__glibc", GLIBC_VERSION), ("__unix", "0"))
    ]
    # The build's name excludes the Python without a GIL.
    wanted = f"python {PYTHON_VERSION}.* *_cp{PYTHON_VERSION.replace('.', '')}"
    platforms = [rattler.Subdir(CONDA_PLATFORMS[architecture]), rattler.Subdir("noarch")]
    solved = await rattler.solve(
        ["conda-forge"], [wanted], platforms=platforms, virtual_packages=host
    )
    records = {record.name.normalized: record for record in solved}
    archives = []
    for name in _CONDA_PACKAGES:
        record = records[name]
        assert record.license
        assert record.sha256
        archives.append(
            Archive(name, str(record.version), record.license, record.url, record.sha256.hex())
        )
    return tuple(archives)


def _lock_restic(architecture: str) -> Archive:
    with tempfile.TemporaryDirectory() as folder:
        apt = (Path(__file__).with_name("apt-suite"), folder, _RESTIC_SUITE)
        options = (f"-oAPT::Architecture={architecture}", f"-oAPT::Architectures={architecture}")
        subprocess.run((*apt, *options, "update"), check=True)
        ask = (*apt, *options, "download", "--print-uris", f"restic:{architecture}")
        _, file, _, digest = subprocess.check_output(ask, cwd=folder, text=True).split()
    if not digest.startswith("SHA256:"):
        sys.exit(f"lock_archives: apt names no SHA-256 of {file}")
    url = f"{DEBIAN}pool/main/r/restic/{file}"
    return Archive("restic", file.split("_")[1], "BSD-2-Clause", url, digest.partition(":")[2])


def main() -> None:
    """Write the lock."""
    lock = {
        name: Archives(asyncio.run(_lock_python(name)), _lock_restic(name))
        for name in ARCHITECTURES
    }
    ARCHIVES_LOCK.write_bytes(msgspec.json.format(msgspec.json.encode(lock)) + b"\n")


if __name__ == "__main__":
    main()
