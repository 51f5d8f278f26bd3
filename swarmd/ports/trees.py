"""The interface for reading and changing single files in a local volume.

A `Tree` is the directory tree of one volume.  A container may change its files at any time.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated, Protocol

import msgspec

from swarmd.ports.clock import Timestamp

#: The path of a tree's own directory.
ROOT = "."
_ID = Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]


class EntryKind(StrEnum):
    """What is at a path."""

    FILE = "file"
    DIRECTORY = "dir"
    LINK = "link"
    #: a socket, a pipe, a device, or a part of a database
    UNTOUCHABLE = "other"


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """A file, a directory or a symbolic link."""

    kind: EntryKind
    #: a file's SHA-256, or a link's target
    content: str = ""
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o7777)] = 0o700
    uid: _ID = 0
    gid: _ID = 0
    modified_at: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    #: A file's size in bytes.  In a volume, also the number of a directory's entries.
    size: int = 0
    #: The checkout that first sent the entry.  Empty if the volume had it before.
    origin: str = ""


class Tree(Protocol):
    """A volume's files, by relative paths.  No link is followed.  Methods block, and raise OSError."""

    def inspect(self, path: str) -> Entry | None:
        """Return the entry at a path, or None if it is missing or a parent is not a directory."""
        ...

    def list_names(self, path: str = ROOT) -> Sequence[str]:
        """Return a directory's entries, or none if the path is not a directory."""
        ...

    def read(self, path: str, max_bytes: int, offset: int = 0) -> bytes:
        """Read a part of a regular file.  For anything else, the result is empty."""
        ...

    def is_new(self) -> bool:
        """Whether the volume is empty, and neither `put` nor an operation has ever filled it."""
        ...

    def get_arrival_time(self) -> Timestamp:
        """Return when the volume was created or imported on this node, or a later time."""
        ...

    def stage(self, path: str, source: bytes | tuple[Tree, str]) -> str:
        """Prepare a file's content where no container sees it.  Returns its SHA-256."""
        ...

    def put(self, path: str, entry: Entry) -> None:
        """Create or replace an entry atomically.

        A directory, or a file that is not staged, keeps its content.
        """
        ...

    def remove(self, path: str) -> None:
        """Remove a file, a link or an empty directory."""
        ...

    def move(self, name: str, target: Tree) -> None:
        """Move an entry of the root to the root of another volume."""
        ...

    def sync(self) -> None:
        """Write all changes and staged files to the disk."""
        ...
