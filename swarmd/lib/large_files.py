"""Where temporary files go that may be large."""

import os

_ON_DISK = "/var/tmp"  # noqa: S108 - only for `tempfile`


def choose_large_temp_dir() -> str | None:
    """Return the `dir` for `tempfile`, whose default is /tmp, which many systems keep in memory."""
    if os.environ.get("TMPDIR") or not os.access(_ON_DISK, os.W_OK | os.X_OK):
        return None
    return _ON_DISK
