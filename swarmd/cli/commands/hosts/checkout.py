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
    """Return the source checkout that pip or uv installed this command from, if there is one."""
    try:
        direct_url_json = metadata.distribution("swarmd").read_text("direct_url.json")
    except metadata.PackageNotFoundError:
        return None
    url = urlsplit(json.loads(direct_url_json or "{}").get("url", ""))
    source_folder = Path(unquote(url.path))
    return (
        source_folder
        if url.scheme == "file" and (source_folder / "tools/package").is_file()
        else None
    )


def packages() -> list[str]:
    """Return the files of the version that `make package` built last, one for each architecture."""
    checkout = folder()
    package_files = checkout.glob("dist/swarmd_*_*.deb") if checkout else ()
    trusted_files = [
        file for file in package_files if file.lstat().st_uid in (0, os.getuid()) and file.is_file()
    ]
    versions = [
        file.name.split("_")[1]
        for file in sorted(trusted_files, key=lambda file: file.stat().st_mtime)
    ]
    return sorted(str(file) for file in trusted_files if file.name.split("_")[1] == versions[-1])


def remedy(architecture: str) -> str:
    """Return advice on how to get a package for hosts of this architecture."""
    make = "make package-arm64" if architecture == "arm64" else "make package"
    flag = f"--package FOLDER/swarmd_VERSION_{architecture}.deb"
    if checkout := folder():
        return f"run `{make}` in {checkout} (that needs Debian 12), or give {flag}"
    return f"give {flag}. `{make}` builds that file in a checkout on Debian 12"
