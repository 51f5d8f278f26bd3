"""Finds the paths that a manager accepts, but with which no engine can start a container.

`stack check` and `up` refuse them.  `stack deploy` warns, because Docker deploys such a file.
"""

import posixpath
import re
from collections.abc import Iterator

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading.document import Place

_WINDOWS_PATH = re.compile(r"^[A-Za-z]:|^\\\\|(?:^|/)\.\.?\\")
#: Where the secrets and configs with a relative target are.
_FOLDERS = {"secrets": "/run/secrets", "configs": "/"}


def check_startable(loaded: Loaded) -> None:
    """Raise ComposeError for the first path with which no container can start."""
    for at, problem in _list_problems(loaded):
        raise at.refusal(problem)


def start_notes(loaded: Loaded) -> list[Note]:
    """Return a note for each path with which no container can start."""
    return [
        at.remark(Severity.DOUBTFUL, f"no task can start, because {problem}")
        for at, problem in _list_problems(loaded)
    ]


def _list_problems(loaded: Loaded) -> Iterator[tuple[Place, str]]:
    for name, service in loaded.model["services"].items():
        for problem in _list_mount_problems(service):
            yield loaded.place("services", name, "volumes"), problem
        if (folder := service.get("working_dir")) and not folder.startswith("/"):
            yield loaded.place("services", name, "working_dir"), _describe_relative(folder)


def _list_mount_problems(service: model.Service) -> Iterator[str]:
    used_targets = {
        _normalize_path(posixpath.join(_FOLDERS[key], use.get("target") or use.get("source", "")))
        for key, uses in (("secrets", service.get("secrets")), ("configs", service.get("configs")))
        for use in uses or ()
    }
    for mount in service.get("volumes", ()):
        target = mount.get("target", "")
        if _WINDOWS_PATH.search(mount.get("source", "")):
            yield "a mount has a path of Windows: write it with /, as ./conf or /srv/conf"
        elif re.match(r"[A-Za-z]:", target):
            yield _describe_relative(
                target, "one letter is read as a drive: give the volume a longer name"
            )
        elif not target.startswith(("/", "{{")):
            yield _describe_relative(target)
        elif _normalize_path(target) == "/":
            yield "a mount is at /: give it a directory of the container"
        elif _normalize_path(target) in used_targets:
            yield f"two mounts are at {_normalize_path(target)}: remove one"
        used_targets.add(_normalize_path(target))


def _describe_relative(path: str, advice: str = "begin it with /") -> str:
    return f'"{path}" is no absolute path in the container; {advice}'


def _normalize_path(path: str) -> str:
    """Normalise a mount's target.  To an engine, /data, /data/ and //data are the same place."""
    return posixpath.normpath(re.sub("^/+", "/", path))
