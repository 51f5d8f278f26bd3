"""Writes files that may be large."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

_ON_DISK = "/var/tmp"  # noqa: S108 - only for `tempfile`


def choose_large_temp_dir() -> str | None:
    """Return the `dir` for `tempfile`, whose default is /tmp, which many systems keep in memory."""
    if os.environ.get("TMPDIR") or not os.access(_ON_DISK, os.W_OK | os.X_OK):
        return None
    return _ON_DISK


@contextlib.contextmanager
def replacing(target: Path) -> Iterator[Path]:
    """Provide a path to write, which becomes `target` unless the block raises."""
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".unfinished-", dir=target.parent) as folder:
        draft = Path(folder, target.name)
        yield draft
        with draft.open("rb") as file:
            os.fsync(file.fileno())
        draft.replace(target)
