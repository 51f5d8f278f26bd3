"""Paths in a compose file, which refer to the machine that deploys the stack."""

import posixpath
from collections.abc import Mapping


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
