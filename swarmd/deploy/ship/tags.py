"""Manages the temporary tag of a build, which no other command on the same engine can take.

The tag contains its creation time, which tells when it is stale.  A process id would not tell
whether the command still runs, because several machines and containers may share an engine.
"""

import re
import secrets
from collections.abc import Callable

from swarmd.deploy.ship.docker import Docker
from swarmd.errors import SwarmError
from swarmd.lib.printable import one_line

PREFIX = "swarmd-build/"
#: This is far longer than a build and its upload take, and than any difference between clocks.
_STALE_AFTER_S = 24 * 3600
_TEMPORARY = re.compile(rf"{PREFIX}[^:]+:tmp-(?P<time>[0-9]+)-[0-9a-f]{{16}}")


def make_temporary_tag(repository: str, now: float) -> str:
    """Return a new name in the repository.  `now` is Unix time."""
    return f"{repository}:tmp-{int(now)}-{secrets.token_hex(8)}"


def remove_temporary_tag(docker: Docker, name: str, warn: Callable[[str], None]) -> None:
    """Remove the tag, or warn: it is no reason to stop a deployment."""
    try:
        docker.remove_tag(name)
    except (SwarmError, OSError) as error:
        warn(describe_left_tag(name, error))


def describe_left_tag(name: str, error: Exception) -> str:
    """Return the warning that a tag could not be removed."""
    return one_line(f"The temporary tag {name} may be left: {error}")


def remove_stale_tags(docker: Docker, now: float, warn: Callable[[str], None]) -> None:
    """Remove the tags of commands that were killed."""
    try:
        names = docker.list_tags(f"{PREFIX}*/*:tmp-*")
    except (SwarmError, OSError) as error:
        warn(one_line(f"Temporary tags of earlier builds were not removed: {error}"))
        return
    for name in names:
        if (match := _TEMPORARY.fullmatch(name)) and now - int(match["time"]) > _STALE_AFTER_S:
            remove_temporary_tag(docker, name, warn)
