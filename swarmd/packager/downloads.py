"""Fetches locked archives into the user's cache, from the user's mirrors."""

import contextlib
import hashlib
import shutil
import subprocess
from pathlib import Path

import rattler
from rattler.exceptions import ConfigError
from rattler.package_streaming import download_to_path

from swarmd.errors import UnavailableError
from swarmd.lib.caches import get_cache_folder
from swarmd.lib.large_files import replacing
from swarmd.packager.sources import Archive

DEBIAN = "http://deb.debian.org/debian/"
_TIMEOUT_S = 900
_RETRY = "Try again, or name a mirror in ~/.pixi/config.toml, as docs/reference/install.md shows"
_RENEW = (
    "If the mirror no longer has that version, install a newer swarmd. Or renew the lock with "
    "`make lock` in a checkout on Debian, and install the command from there again"
)


async def fetch(archive: Archive) -> Path:
    """Return the archive's file, which has the locked hash.  Raises UnavailableError."""
    file = get_cache_folder() / "archives" / archive.url.rpartition("/")[2]
    if file.exists() and _compute_hash(file) == archive.sha256:
        return file
    if mirror := archive.url.startswith(DEBIAN) and _find_debian_mirror():
        with contextlib.suppress(UnavailableError):  # Many mirrors lack Debian's testing.
            return await _download(archive.url.replace(DEBIAN, mirror), archive.sha256, file)
    return await _download(archive.url, archive.sha256, file)


async def _download(url: str, sha256: str, file: Path) -> Path:
    with replacing(file) as draft:
        try:
            config = rattler.Config.load_from_default_locations("pixi")
            client = rattler.Client.from_config(config, timeout=_TIMEOUT_S)
            await download_to_path(client, url, draft)
        except (ConfigError, OSError, RuntimeError) as error:
            advice = _RENEW if "404 Not Found" in str(error) else _RETRY
            raise UnavailableError(
                f"cannot download {file.name} to {file.parent} ({error}). {advice}."
            ) from error
        if _compute_hash(draft) != sha256:
            raise UnavailableError(
                f"the download of {file.name} does not have the SHA-256 that swarmd has locked, so "
                f"it was not used. {_RETRY}."
            )
    return file


def _compute_hash(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _find_debian_mirror() -> str:
    """Return the first web server from which this machine's apt gets Debian, or else ""."""
    if not shutil.which("apt-get"):
        return ""
    ask = ("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    mirrors = subprocess.run(ask, capture_output=True, encoding="utf-8", check=False).stdout.split()
    return next((url for url in mirrors if url.startswith(("http://", "https://"))), "")
