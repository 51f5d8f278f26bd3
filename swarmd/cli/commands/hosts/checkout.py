"""Finds swarmd's packages in the checkout that this command was installed from.

The packages are installed as root on every host.  For that reason no other folder is searched,
least of all the current one, and only files of root or of this user are accepted.
"""

import json
import os
from importlib import metadata
from pathlib import Path
from urllib.parse import unquote, urlsplit


def folder() -> Path | None:
    """Return the checkout that pip or uv installed this command from, or None if there is none."""
    try:
        recorded = metadata.distribution("swarmd").read_text("direct_url.json")
    except metadata.PackageNotFoundError:
        return None
    url = urlsplit(json.loads(recorded or "{}").get("url", ""))
    found = Path(unquote(url.path))
    return found if url.scheme == "file" and (found / "tools/package").is_file() else None


def packages() -> list[str]:
    """Return the files of the version that `make package` built last, one for each architecture."""
    checkout = folder()
    found = checkout.glob("dist/swarmd_*_*.deb") if checkout else ()
    own = [file for file in found if file.lstat().st_uid in (0, os.getuid()) and file.is_file()]
    versions = [
        file.name.split("_")[1] for file in sorted(own, key=lambda file: file.stat().st_mtime)
    ]
    return sorted(str(file) for file in own if file.name.split("_")[1] == versions[-1])


def remedy(architecture: str) -> str:
    """Return advice on how to get a package for hosts of this architecture."""
    make = "make package-arm64" if architecture == "arm64" else "make package"
    flag = f"--package FOLDER/swarmd_VERSION_{architecture}.deb"
    if checkout := folder():
        return f"run `{make}` in {checkout} (that needs Debian 12), or give {flag}"
    return f"give {flag}. `{make}` builds that file in a checkout on Debian 12"
