"""The layout of a node's pool, the btrfs file system that holds mirrored data.

    ROOT/volumes/NAME/_data           a link, in place of the engine's directory, to:
    ROOT/volumes-pool/live/TREE/NAME/_data
    ROOT/volumes-pool/snapshots/SLOT/SNAPSHOT/data/NAME/_data
    ROOT/volumes-pool/frozen/SLOT/snapshot/data/NAME/_data    while a backup reads it
    ROOT/volumes-pool/saved/RUN/snapshot/data/NAME/_data      from before a release

ROOT is the engine's data directory, and SLOT names a replica, such as `db.1`.  A *tree* is one
subvolume with all volumes of a slot and of the services that share its data, so that one snapshot
covers them.  While the pool is not mounted the links lead nowhere, and the engine starts no
container with them.
"""

import posixpath
import re
from typing import NamedTuple

#: The name begins with "volumes", because the engine removes a volume together with the target of
#: its link only if that path begins with `ROOT/volumes`.
POOL_NAME = "volumes-pool"
LIVE = "live"
SNAPSHOTS = "snapshots"
FROZEN = "frozen"
SAVED = "saved"
#: The subvolume in a snapshot's directory.  Only that directory can be renamed.
SUBVOLUME = "data"
#: A directory beside that subvolume, if another node has sent it.  It has the names of its volumes.
RECEIVED = "received"
#: A file in the pool's mount point.  It is visible only while the pool is not mounted.
UNMOUNTED_MARK = "not-mounted"
#: The suffix of a tree or a snapshot until it is complete.
PARTIAL_SUFFIX = ".partial"
#: The length of the ids of lineages and operations in names.
ID_CHARS = 8

_NAME = "[a-zA-Z0-9][a-zA-Z0-9_.-]*"
_ID = f"[0-9a-z]{{{ID_CHARS}}}"
_TREE = re.compile(f"({_NAME})@({_ID})@({_ID})")
_SNAPSHOT = re.compile(f"([0-9]{{12}})-({_ID})-({_ID})")
#: The name of an empty file beside a volume's `_data`.  Copies of the volume keep it, and a new
#: volume gets another.
VOLUME_ID = re.compile(f"id-{_ID}")
_LINK = re.compile(rf"\.\./\.\./{POOL_NAME}/{LIVE}/{_TREE.pattern}/{_NAME}/_data")


class Tree(NamedTuple):
    """The name of a writable subvolume."""

    #: the slot's name, such as `db.1`
    subject: str
    #: an id that a new, empty tree gets; all snapshots and trees that descend from it keep the id
    lineage: str
    #: the end of the `run` of the operation that made the tree, or a random id
    id: str

    def __str__(self) -> str:
        return "@".join(self)


class Snapshot(NamedTuple):
    """The name of a read-only copy of a tree.  It is the same on both nodes."""

    #: the home's time in seconds, but higher than the number of any snapshot that either node had
    #: then
    number: int
    lineage: str
    id: str

    def __str__(self) -> str:
        return f"{self.number:012}-{self.lineage}-{self.id}"


def parse_tree(name: str) -> Tree | None:
    """Parse the name of a tree.  Return None for any other name."""
    match = _TREE.fullmatch(name)
    return Tree(*match.groups()) if match else None


def parse_snapshot(name: str) -> Snapshot | None:
    """Parse the name of a snapshot.  Return None for any other name."""
    match = _SNAPSHOT.fullmatch(name)
    return Snapshot(int(match[1]), match[2], match[3]) if match else None


def make_volume_path(tree_path: str, volume: str) -> str:
    """Return the path of a volume's files in a tree, or in a snapshot's subvolume."""
    return f"{tree_path}/{volume}/_data"


def split_volume_path(path: str) -> tuple[str, str]:
    """Split the result of `make_volume_path` into the tree's path and the volume's name."""
    return posixpath.split(posixpath.dirname(path))


def resolve_link(mountpoint: str, text: str) -> str:
    """Return the target of a link with this text, or "" unless it is a volume in the pool."""
    leads_into_pool = _LINK.fullmatch(text)
    return posixpath.normpath(f"{posixpath.dirname(mountpoint)}/{text}") if leads_into_pool else ""
