"""Paths in a compose file, which refer to the machine that deploys the stack."""

import posixpath
import re
from collections.abc import Mapping

_REMOTE = re.compile(r"[a-z][a-z0-9+.-]*://|git@|github\.com/")


def is_remote(path: str) -> bool:
    """Return whether this is the address of a URL, git repository or image rather than a path."""
    return _REMOTE.match(path) is not None


def describe_remote_file(address: str) -> str:
    """Return the refusal of a Compose file that Compose would fetch, without any password in it."""
    shown = re.sub(r"(?<=://)[^/]*@", "", address)
    return (
        f"swarmd does not fetch Compose files such as {shown}: put a copy into the project, and "
        "name its path"
    )


def absolute(path: str, *, folder: str, environment: Mapping[str, str]) -> str:
    """Expand `~` in a path, and resolve it against `folder` if it is relative.

    An absolute path stays exactly as written, as in Docker, because `/data/` is another source than
    `/data`, and a changed source restarts tasks.  Raises ValueError if the path begins with `~` and
    HOME is not set.
    """
    if path.startswith("~"):
        if "HOME" not in environment:
            raise ValueError("cannot expand '~', because the environment lacks HOME")
        path = environment["HOME"] + path[1:]
    if posixpath.isabs(path):
        return path
    return posixpath.normpath(posixpath.join(folder, path))
