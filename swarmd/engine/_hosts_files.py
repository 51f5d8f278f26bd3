"""Keeps the files that tasks mount as /etc/hosts, in the engine's directory.  All calls block."""

import contextlib
import os
from pathlib import Path

from swarmd.linux.mounts import label_for_containers


def write(path: Path, text: str, owner: tuple[int, int]) -> None:
    """Write the file of a container that does not run."""
    path.parent.mkdir(mode=0o711, exist_ok=True)
    path.parent.chmod(0o711)  # an engine that remaps users passes it as another user
    path.write_text(text, encoding="utf-8")
    os.chown(path, *owner)
    path.chmod(0o644)
    label_for_containers(path)


def list_names(folder: Path) -> list[str]:
    """Return the names in the folder, which exists once a file has been written."""
    with contextlib.suppress(FileNotFoundError):
        return sorted(path.name for path in folder.iterdir())
    return []
