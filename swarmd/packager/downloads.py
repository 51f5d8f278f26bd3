"""Fetches locked archives into the user's cache, from the user's mirrors."""

import contextlib
import hashlib
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import rattler
from rattler.exceptions import ConfigError
from rattler.package_streaming import download_to_path

from swarmd.errors import PreconditionError, UnavailableError
from swarmd.lib.caches import get_cache_folder
from swarmd.lib.large_files import replacing
from swarmd.packager.sources import Archive

DEBIAN = "http://deb.debian.org/debian/"
_TIMEOUT_S = 900
_MIRRORS_FILE = "~/.pixi/config.toml"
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
    try:
        config = rattler.Config.load_from_default_locations("pixi")
    except ConfigError as error:
        raise PreconditionError(
            f"mend {_MIRRORS_FILE}, or pixi's other settings: {error}"
        ) from error
    origin = urlsplit(url).hostname
    remedy = f"Try again, or name a mirror under [mirrors] in {_MIRRORS_FILE}"
    if any(url.startswith(mirrored) for mirrored in config.mirrors):
        origin = f"your mirror of {origin}"
        remedy = f"Check that mirror, which is named in {' or '.join(map(str, config.loaded_from))}"
    with replacing(file) as draft:
        try:
            client = rattler.Client.from_config(config, timeout=_TIMEOUT_S)
            await download_to_path(client, url, draft)
        except (OSError, RuntimeError) as error:
            raise UnavailableError(
                f"cannot download {file.name} from {origin} to {file.parent} ({error}). "
                f"{_RENEW if '404 Not Found' in str(error) else remedy}."
            ) from error
        if _compute_hash(draft) != sha256:
            raise UnavailableError(
                f"{file.name} from {origin} does not have the SHA-256 that swarmd has locked, so it "
                f"was not used. {remedy}."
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
