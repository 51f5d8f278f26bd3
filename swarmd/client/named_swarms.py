"""Stores the swarms that this user has given names to.

Each named swarm has a file in `~/.config/swarmd/swarms/`, like the file of the default swarm (see
`remembered`).
"""

import os
import re
from collections.abc import Callable
from typing import Any

from swarmd.client import remembered
from swarmd.errors import InvalidArgumentError, StateError
lazy from swarmd.client.https import bind_token
lazy from swarmd.client.managers import open_swarm

#: The swarm that commands go to if nothing names another.
DEFAULT = "default"
_NAME = r"[a-z0-9][a-z0-9_-]{0,62}"


def record_name(name: str) -> str:
    """The name of the swarm's file for `remembered`.  Raises InvalidArgumentError."""
    if not re.fullmatch(_NAME, name):
        raise InvalidArgumentError(
            f'invalid swarm name "{name}": use up to 63 lowercase letters, digits, - and _, and '
            "begin with a letter or digit"
        )
    return "swarm" if name == DEFAULT else f"swarms/{name}"


def list_names(*, with_default: bool = False) -> list[str]:
    """The names in alphabetical order.  The default comes first, if this machine has one."""
    try:
        files = os.listdir(remembered.file("swarms").removesuffix(".json"))  # noqa: PTH208 - pathlib is slow to import
    except FileNotFoundError:
        files = []
    names = sorted(match[1] for file in files if (match := re.fullmatch(rf"({_NAME})\.json", file)))
    if with_default and (remembered.has_own_daemon() or remembered.read(record_name(DEFAULT))):
        return [DEFAULT, *names]
    return names


def check_unused(name: str) -> None:
    """Raise InvalidArgumentError unless a new swarm can get this name."""
    record_name(name)
    if name in (DEFAULT, *list_names()):
        raise InvalidArgumentError(
            f"a swarm is named {name} already: reach it with `swarmd --swarm {name}`, or choose "
            "another name"
        )


def read_record(name: str) -> dict[str, Any]:
    """What is known of the swarm, at least its `Host`.  Raises SwarmError."""
    if name == DEFAULT:
        stored = {} if remembered.has_own_daemon() else remembered.read(record_name(name))
        return stored | {"Host": remembered.default_host()}
    record = remembered.read(record_name(name))
    if isinstance(record.get("Host"), str):
        return record
    if name in (known_names := list_names()):
        raise StateError(f"{remembered.file(record_name(name))} cannot be read: delete it")
    others = f", only {', '.join(known_names)}" if known_names else ""
    raise InvalidArgumentError(
        f"this machine knows no swarm named {name}{others}: add it with "
        f"`swarmd remote add {name} ssh://USER@HOST`"
    )


def open_host(name: str, say: Callable[[str], None], *, is_pinned: bool = False) -> str:
    """The swarm as a client's host; the arguments are those of `open_swarm`.  Raises SwarmError."""
    record = read_record(name)
    host: str = record["Host"]
    if host.startswith("ssh://"):
        return open_swarm(say, is_pinned=is_pinned, record_name=record_name(name))
    if host.startswith("https://") and name != DEFAULT:
        source = f"the Token in {remembered.file(record_name(name))}"
        return bind_token(host, str(record.get("Token", "")), source)
    return host
