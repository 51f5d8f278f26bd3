"""Gives each host a control group for its containers, and removes it with the host."""

import contextlib
import os
import time
from pathlib import Path

_ROOT = Path("/sys/fs/cgroup")
_TRIES, _PAUSE_S = 20, 0.05


def of_host(host: str) -> str:
    """As an engine takes it for `--cgroup-parent`."""
    return f"/swarmlab-{host}"


def remove(group: str) -> None:
    """What is empty of it; processes that were killed a moment ago are waited for."""
    name = group.removeprefix("/")
    # Version 1 has a tree per controller, version 2 one.
    for top in (*_ROOT.glob(f"*/{name}"), _ROOT / name):
        for _ in range(_TRIES):
            for folder, _, _ in os.walk(top, topdown=False):
                with contextlib.suppress(OSError):  # not yet empty
                    Path(folder).rmdir()
            if not top.exists():
                break
            time.sleep(_PAUSE_S)
