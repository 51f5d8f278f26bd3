"""Brings a service's `build` into one form, so that files merge.  `swarmd.deploy.ship` checks it.

A deployment without a build ignores the key, so nothing is refused here.
"""

import posixpath

from swarmd.compose.reading.document import Json
from swarmd.compose.reading.folder import Folder

_PAIRS = ("args", "labels", "additional_contexts", "ssh")


def normal(build: Json, folder: Folder) -> Json:
    """A mapping, whose folders are meant from the first file's."""
    if isinstance(build, str):
        build = {"context": build}
    if not isinstance(build, dict):
        return build
    found = {key: _mapping(value) if key in _PAIRS else value for key, value in build.items()}
    if folder.inner:
        found["context"] = _from(folder, found.get("context", "."))
        if isinstance(more := found.get("additional_contexts"), dict):
            found["additional_contexts"] = {name: _from(folder, more[name]) for name in more}
    return found


def _mapping(value: Json) -> Json:
    if not isinstance(value, list):
        return value
    parts = (str(item).partition("=") for item in value)
    return {name: text if sign else None for name, sign, text in parts}


def _from(folder: Folder, path: Json) -> Json:
    is_relative = isinstance(path, str) and ":" not in path and not path.startswith("~")
    return posixpath.normpath(posixpath.join(folder.path, str(path))) if is_relative else path
