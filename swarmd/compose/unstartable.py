"""Finds the paths that a manager takes, and with which no engine starts a container.

`stack check` and `up` refuse them.  `stack deploy` warns, because Docker deploys such a file.
"""

import posixpath
import re
from collections.abc import Iterator

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading.document import Place

_OF_WINDOWS = re.compile(r"^[A-Za-z]:|^\\\\|(?:^|/)\.\.?\\")
#: Where the secrets and configs with a relative target are.
_FOLDERS = {"secrets": "/run/secrets", "configs": "/"}


def check_startable(loaded: Loaded) -> None:
    """Raise ComposeError for the first such path."""
    for at, problem in _problems(loaded):
        raise at.refusal(problem)


def start_notes(loaded: Loaded) -> list[Note]:
    """A note for each such path."""
    return [
        at.remark(Severity.DOUBTFUL, f"no task can start, because {problem}")
        for at, problem in _problems(loaded)
    ]


def _problems(loaded: Loaded) -> Iterator[tuple[Place, str]]:
    for name, service in loaded.model["services"].items():
        for problem in _of_mounts(service):
            yield loaded.place("services", name, "volumes"), problem
        if (folder := service.get("working_dir")) and not folder.startswith("/"):
            yield loaded.place("services", name, "working_dir"), _relative(folder)


def _of_mounts(service: model.Service) -> Iterator[str]:
    taken = {
        _normal(posixpath.join(_FOLDERS[key], use.get("target") or use.get("source", "")))
        for key, uses in (("secrets", service.get("secrets")), ("configs", service.get("configs")))
        for use in uses or ()
    }
    for mount in service.get("volumes", ()):
        target = mount.get("target", "")
        if _OF_WINDOWS.search(mount.get("source", "")):
            yield "a mount has a path of Windows: write it with /, as ./conf or /srv/conf"
        elif re.match(r"[A-Za-z]:", target):
            yield _relative(target, "one letter is read as a drive: give the volume a longer name")
        elif not target.startswith(("/", "{{")):
            yield _relative(target)
        elif _normal(target) == "/":
            yield "a mount is at /: give it a directory of the container"
        elif _normal(target) in taken:
            yield f"two mounts are at {_normal(target)}: remove one"
        taken.add(_normal(target))


def _relative(path: str, advice: str = "begin it with /") -> str:
    return f'"{path}" is no absolute path in the container; {advice}'


def _normal(path: str) -> str:
    """For an engine, /data, /data/ and //data are one place."""
    return posixpath.normpath(re.sub("^/+", "/", path))
