"""Gives each host a control group for its containers, and removes it with the host."""

import contextlib
import os
import time
from pathlib import Path

_ROOT = Path("/sys/fs/cgroup")
_TRIES = 20
_PAUSE_S = 0.05


def of_host(host: str) -> str:
    """As an engine takes it for `--cgroup-parent`."""
    return f"/swarmlab-{host}"


def remove(group: str) -> bool:
    """Remove what is empty of it, after a short wait for killed processes.  True if all is gone."""
    name = group.removeprefix("/")
    # Version 1 has a tree per controller, version 2 one.
    tops = (*_ROOT.glob(f"*/{name}"), _ROOT / name)
    for top in tops:
        for _ in range(_TRIES):
            for folder, _, _ in os.walk(top, topdown=False):
                with contextlib.suppress(OSError):  # not yet empty
                    Path(folder).rmdir()
            if not top.exists():
                break
            time.sleep(_PAUSE_S)
    return not any(top.exists() for top in tops)
