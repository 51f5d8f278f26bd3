"""Finds swarmd's packages in the checkout that this command was installed from.

They are installed as root on every host.  So no other folder is searched, least of all the current
one, and a file of another user is not taken.
"""

import json
import os
from importlib import metadata
from pathlib import Path
from urllib.parse import unquote, urlsplit


def folder() -> Path | None:
    """The checkout, as pip or uv has recorded it; None for a wheel, the package and the archive."""
    try:
        recorded = metadata.distribution("swarmd").read_text("direct_url.json")
    except metadata.PackageNotFoundError:
        return None
    url = urlsplit(json.loads(recorded or "{}").get("url", ""))
    found = Path(unquote(url.path))
    return found if url.scheme == "file" and (found / "tools/package").is_file() else None


def packages() -> list[str]:
    """The files of the version that `make package` built last there, one for each architecture."""
    checkout = folder()
    found = checkout.glob("dist/swarmd_*_*.deb") if checkout else ()
    own = [file for file in found if file.lstat().st_uid in (0, os.getuid()) and file.is_file()]
    versions = [
        file.name.split("_")[1] for file in sorted(own, key=lambda file: file.stat().st_mtime)
    ]
    return sorted(str(file) for file in own if file.name.split("_")[1] == versions[-1])


def remedy(architecture: str) -> str:
    """How to get a package to the hosts of this architecture."""
    make = "make package-arm64" if architecture == "arm64" else "make package"
    flag = f"--package FOLDER/swarmd_VERSION_{architecture}.deb"
    if checkout := folder():
        return f"run `{make}` in {checkout} (that needs Debian 12), or give {flag}"
    return f"give {flag}. `{make}` builds that file in a checkout on Debian 12"
