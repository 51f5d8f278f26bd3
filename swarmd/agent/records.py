"""Defines the records that the agent keeps on disk.

The *assignments* (the tasks that the leader wants on this node) and the *memories* (what the agent
has observed and decided about each task) are in two files, because they change at different times.
Both name their cluster, so that a node which has moved to another cluster does not act on what the
first cluster wanted.

Unassigned tasks need no record: any container of this cluster that is not assigned is found by its
label and removed.  Registry credentials are never saved, only which services need them.
"""

from swarmd.agent.local import Memory
from swarmd.model.base import Record
from swarmd.model.ids import ClusterID, ServiceID
from swarmd.model.service import StoredSpec
from swarmd.model.storage.homes import HomeChanges, Leases
from swarmd.model.task import Task
from swarmd.ports import Timestamp

#: Incremented when a reader of the old format would misread the new one.
FORMAT = 1


class SavedAssignments(Record, frozen=True, kw_only=True):
    """The last complete set with all differences since."""

    format: int
    cluster_id: ClusterID
    term: int
    tasks: tuple[Task, ...] = ()
    specs: tuple[StoredSpec, ...] = ()
    #: services whose images are pulled with credentials
    with_credentials: tuple[ServiceID, ...] = ()


class SavedMemories(Record, frozen=True, kw_only=True):
    """The saved `Memory` of each assigned task."""

    format: int
    cluster_id: ClusterID
    #: the host's boot id when this was written
    boot: str = ""
    #: `EngineInfo.start_id` when this was written
    engine_start: str = ""
    memories: tuple[Memory, ...] = ()


class SavedHomes(Record, frozen=True, kw_only=True):
    """For which replicas this host has, or had, the data; see `homes`."""

    format: int
    cluster_id: ClusterID
    changes: HomeChanges


class ClockOrigin(Record, frozen=True, kw_only=True):
    """Relates the times of one process to the host's monotonic clock, which nobody can set."""

    boot: str
    #: nanoseconds to add to that clock
    offset: int


class SavedLeases(Record, frozen=True, kw_only=True):
    """How long this node's replicas may run without word from the leader; see `leases`."""

    format: int
    cluster_id: ClusterID
    leases: Leases
    renewed_at: Timestamp
    #: the clock of `renewed_at`, if it is known
    origin: ClockOrigin | None = None
    #: the leases whose fences were all written
    fence_ids: tuple[str, ...] = ()


class Saved(Record, frozen=True, kw_only=True):
    """The content of both state files; None for a file that is missing or unusable."""

    assignments: SavedAssignments | None = None
    memories: SavedMemories | None = None
