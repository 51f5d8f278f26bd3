"""What this user's commands remember between runs: JSON files in `~/.config/swarmd`.

swarm    the manager that commands go to after `node add`, and those that may stand in for it
swarms/  the same for each named swarm, and its token if it needs one
logins   how ssh reaches each node, by its id
reboots  how far `node reboot` has come
"""

import json
import os
from typing import Any
lazy from pathlib import Path

from swarmd.defaults import API_HOST
from swarmd.errors import StateError

#: The paths that reveal a local daemon.  A stopped one has no socket, but still has its state.
_OWN_DAEMON = (API_HOST.removeprefix("unix://"), "/var/lib/swarmd")


def file(name: str) -> str:
    """The path of one of these files."""
    folder = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")  # noqa: PTH111 - pathlib is slow to import
    return f"{folder}/swarmd/{name}.json"


def read(name: str) -> dict[str, Any]:
    """Return a file's content, which is empty if the file is missing.  Raises StateError."""
    try:
        with open(file(name), encoding="utf-8") as opened:  # noqa: PTH123
            return dict(json.load(opened))
    except (
        FileNotFoundError,
        NotADirectoryError,
        PermissionError,
    ):  # under sudo, HOME may be another user's
        return {}
    except (ValueError, TypeError) as error:
        raise StateError(f"{file(name)} is damaged: delete it") from error


def keep(name: str, content: dict[str, Any]) -> None:
    """Replace a file's content atomically.  Only the user can read the file."""
    temporary = Path(f"{file(name)}.{os.getpid()}")
    temporary.parent.mkdir(parents=True, exist_ok=True)
    temporary.unlink(missing_ok=True)
    temporary.touch(0o600, exist_ok=False)
    temporary.write_text(json.dumps(content, indent=4) + "\n", encoding="utf-8")
    temporary.replace(file(name))


def has_own_daemon() -> bool:
    """Whether swarmd runs on this machine, or has run here."""
    return any(map(os.path.exists, _OWN_DAEMON))


def default_host() -> str:
    """Where commands go without `--host` and SWARMD_HOST.  This machine's daemon comes first."""
    return API_HOST if has_own_daemon() else str(read("swarm").get("Host", API_HOST))
