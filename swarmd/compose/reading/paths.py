"""Paths in a compose file, which refer to the machine that deploys the stack."""

import posixpath
import re
from collections.abc import Mapping

_REMOTE = re.compile(r"[a-z][a-z0-9+.-]*://|git@|github\.com/")


def is_remote(path: str) -> bool:
    """Whether it is the address of a URL, a git repository or an image, in place of a path."""
    return _REMOTE.match(path) is not None


def describe_remote_file(address: str) -> str:
    """The refusal of a Compose file that Compose would fetch.  An address may hold a password."""
    shown = re.sub(r"(?<=://)[^/]*@", "", address)
    return (
        f"swarmd does not fetch Compose files such as {shown}: put a copy into the project, and "
        "name its path"
    )


def absolute(path: str, *, folder: str, environment: Mapping[str, str]) -> str:
    """The path with `~` replaced, counted from `folder` if it is relative.

    An absolute one stays as it is written, as Docker leaves it: `/data/` is another source than
    `/data`, and a changed source restarts tasks.  Raises ValueError if it needs a home and there is none.
    """
    if path.startswith("~"):
        if "HOME" not in environment:
            raise ValueError("cannot expand '~', because the environment lacks HOME")
        path = environment["HOME"] + path[1:]
    if posixpath.isabs(path):
        return path
    return posixpath.normpath(posixpath.join(folder, path))
