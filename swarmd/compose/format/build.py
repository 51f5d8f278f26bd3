"""Brings a service's `build` into one form, so that files merge.  `swarmd.deploy.ship` checks it.

A deployment without a build ignores the key, so nothing is refused here.
"""

import posixpath

from swarmd.compose.reading.document import Json
from swarmd.compose.reading.folder import Folder

_KEYS_WITH_PAIRS = ("args", "labels", "additional_contexts", "ssh")


def normal(build: Json, folder: Folder) -> Json:
    """Return `build` as a mapping, with its paths resolved if the file is in another folder."""
    if isinstance(build, str):
        build = {"context": build}
    if not isinstance(build, dict):
        return build
    normalised = {
        key: _to_mapping(value) if key in _KEYS_WITH_PAIRS else value
        for key, value in build.items()
    }
    if folder.inner:
        normalised["context"] = _resolve_path(folder, normalised.get("context", "."))
        if isinstance(contexts := normalised.get("additional_contexts"), dict):
            normalised["additional_contexts"] = {
                name: _resolve_path(folder, contexts[name]) for name in contexts
            }
    return normalised


def _to_mapping(value: Json) -> Json:
    if not isinstance(value, list):
        return value
    parts = (str(item).partition("=") for item in value)
    return {name: text if sign else None for name, sign, text in parts}


def _resolve_path(folder: Folder, path: Json) -> Json:
    is_relative = isinstance(path, str) and ":" not in path and not path.startswith("~")
    return posixpath.normpath(posixpath.join(folder.path, str(path))) if is_relative else path
