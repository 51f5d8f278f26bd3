"""Reads and writes the agent's state files, which are written atomically and validated when read.

The files hold the leader's assignments, the agent's progress with each task (its *memories*), the
replicas whose data is on this host (`homes`), and how long replicas may run without a leader
(`leases`).

The files in `agent/` and `homes/` are msgpack.  An unreadable file gets the suffix
`.unreadable`, and the agent continues without it: a manager sends the assignments again, containers
are found by their labels, and nothing is removed until a complete set of assignments arrives.  A
file of another cluster or a later format is treated the same way, with another message.  Disk
errors reach the caller as OSError.
"""

import logging

import msgspec

from swarmd.agent.records import (
    FORMAT,
    ClockOrigin,
    Saved,
    SavedAssignments,
    SavedHomes,
    SavedLeases,
    SavedMemories,
)
from swarmd.errors import StateError
from swarmd.model.ids import ClusterID
from swarmd.model.storage.homes import NO_CHANGES, NO_LEASES, HomeChanges, Leases
from swarmd.ports import Disk, Timestamp

log = logging.getLogger(__name__)

ASSIGNMENTS_FILE = "agent/assignments"
MEMORIES_FILE = "agent/tasks"
LEASES_FILE = "agent/leases"
#: This is outside `agent/`, because it must survive when the node leaves, as the volumes do.
HOMES_FOLDER = "homes/"


def load(disk: Disk, cluster_id: ClusterID) -> Saved:
    """Read the state that was saved for this cluster.  Blocks; raises OSError."""
    return Saved(
        assignments=_read(disk, ASSIGNMENTS_FILE, SavedAssignments, cluster_id),
        memories=_read(disk, MEMORIES_FILE, SavedMemories, cluster_id),
    )


def load_homes(disk: Disk, cluster_id: ClusterID) -> HomeChanges:
    """Read what the host remembers of its homes in this cluster.  Blocks; raises OSError."""
    saved = _read(disk, HOMES_FOLDER + cluster_id, SavedHomes, cluster_id)
    return saved.changes if saved else NO_CHANGES


def write_homes(disk: Disk, cluster_id: ClusterID, changes: HomeChanges) -> None:
    """Save the host's homes in this cluster.  Blocks; raises OSError."""
    saved = SavedHomes(format=FORMAT, cluster_id=cluster_id, changes=changes)
    disk.write(HOMES_FOLDER + cluster_id, msgspec.msgpack.encode(saved))


def load_leases(
    disk: Disk, cluster_id: ClusterID, origin: ClockOrigin | None = None
) -> tuple[Leases, Timestamp]:
    """Read the leases and their renewal time, converted to the clock of `origin`.

    Blocks; raises OSError.
    """
    saved = _read(disk, LEASES_FILE, SavedLeases, cluster_id)
    if saved is None:
        return NO_LEASES, 0
    if origin and saved.origin and origin.boot == saved.origin.boot:
        return saved.leases, saved.renewed_at + origin.offset - saved.origin.offset
    return saved.leases, saved.renewed_at


def has_leases_of_boot(disk: Disk, cluster_id: ClusterID, origin: ClockOrigin | None) -> bool:
    """Return whether the leases were saved since the host's last boot.  Blocks; raises OSError."""
    saved = _read(disk, LEASES_FILE, SavedLeases, cluster_id)
    return bool(origin and saved and saved.origin and origin.boot == saved.origin.boot)


def load_fence_ids(disk: Disk, cluster_id: ClusterID) -> tuple[str, ...]:
    """Read which fences were confirmed.  Blocks; raises OSError."""
    saved = _read(disk, LEASES_FILE, SavedLeases, cluster_id)
    return saved.fence_ids if saved else ()


def write_leases(
    disk: Disk,
    cluster_id: ClusterID,
    leases: Leases,
    at: Timestamp,
    origin: ClockOrigin | None = None,
    *,
    fence_ids: tuple[str, ...] = (),
) -> None:
    """Save the leases, which were renewed at time `at`.  Blocks; raises OSError."""
    saved = SavedLeases(
        format=FORMAT,
        cluster_id=cluster_id,
        leases=leases,
        renewed_at=at,
        origin=origin,
        fence_ids=fence_ids,
    )
    disk.write(LEASES_FILE, msgspec.msgpack.encode(saved))


class Writer:
    """Writes what changed since the last write.  Blocks; raises OSError."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        #: each file's content, as last written by this process
        self._written: dict[str, bytes] = {}

    def write(self, saved: Saved) -> None:
        """Write both files, assignments first: a `Memory` is useless without its task."""
        if saved.assignments is not None:
            self._write_if_changed(ASSIGNMENTS_FILE, msgspec.msgpack.encode(saved.assignments))
        if saved.memories is not None:
            self._write_if_changed(MEMORIES_FILE, msgspec.msgpack.encode(saved.memories))

    def _write_if_changed(self, name: str, data: bytes) -> None:
        if self._written.get(name) != data:
            self._written.pop(name, None)
            self._disk.write(name, data)
            self._written[name] = data


def erase(disk: Disk) -> None:
    """Delete the agent's files when the node leaves.  Blocks; raises OSError."""
    for name in disk.list("agent/"):
        disk.delete(name)


def _read[File: (SavedAssignments, SavedMemories, SavedHomes, SavedLeases)](
    disk: Disk, name: str, kind: type[File], cluster_id: ClusterID
) -> File | None:
    """Decode a state file; None if it is missing, or unusable and therefore renamed."""
    data = disk.read(name)
    if data is None:
        return None
    try:
        saved = msgspec.msgpack.decode(data, type=kind)
        _validate(saved, cluster_id)
    except (msgspec.DecodeError, UnicodeDecodeError, StateError) as error:
        log.error(  # noqa: TRY400  no trace needed
            "renamed a state file that could not be read",
            extra={"file": name, "reason": str(error)},
        )
        disk.rename(name, name + ".unreadable")
        return None
    return saved


def _validate[File: (SavedAssignments, SavedMemories, SavedHomes, SavedLeases)](
    saved: File, cluster_id: ClusterID
) -> None:
    """Raise StateError if the file has another format or belongs to another cluster."""
    if saved.format != FORMAT:
        raise StateError(f"it has format {saved.format}, this version knows {FORMAT}")
    if saved.cluster_id != cluster_id:
        raise StateError(f"it belongs to cluster {saved.cluster_id}")
