"""Operations on the data of a sticky slot: moves, backups, restores, imports and exports.

A *sticky slot* is a replica that stays on the node with its data, its *home*.  The leader takes an
operation through its phases, and one node does the work of each phase.  A move, restore or import
fills new volumes, and then gives them the names of the slot's volumes, which is called the
*switch*.  A database dump is loaded by a temporary *scratch service* that runs on the new volumes.
The store keeps the latest operation of each kind for each slot.
"""

import re
from enum import StrEnum

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.stamps import Stamp
from swarmd.ports import Timestamp

#: The label of a volume that an operation fills, and of its scratch service.  Its value is the
#: operation's `run`.
OPERATION_LABEL = "swarmd.operation"
#: The name of such a volume contains this.
INCOMING_INFIX = "-incoming-"
#: The suffix of a volume that has the data from before a switch.
KEPT_SUFFIX = re.compile("-before-[0-9]{8}T[0-9]{6}Z$")
#: The subject of an operation on the swarm's own state, in place of a slot's name.
STATE = "the swarm's state"
#: A repository is divided into this many parts, and each prune reads one of them.
CHECK_PARTS = 30


class Action(StrEnum):
    """What an operation does."""

    RESTORE = "restore"
    MOVE = "move"
    BACKUP = "backup"
    #: a restore whose result is thrown away
    TRIAL = "trial"
    PRUNE = "prune"
    #: an import or export moves one volume from or to a client's archive
    IMPORT = "import"
    EXPORT = "export"
    #: a snapshot before a release, kept in the home's *pool* (its btrfs file system for volumes)
    SNAPSHOT = "snapshot"


#: These actions give a slot new volumes.
REPLACING_ACTIONS = (Action.MOVE, Action.RESTORE, Action.IMPORT)


class Phase(StrEnum):
    """The phase that an operation is in."""

    QUEUED = "queued"
    #: the node works while the slot runs
    ONLINE = "online"
    #: a scratch service runs on the new volumes, and the node feeds it a dump
    LOADING = "loading"
    #: the scratch service stops
    UNLOADING = "unloading"
    #: the project's services run on a trial's volumes
    STARTING = "starting"
    STOPPING = "stopping"
    #: the node works while the slot is stopped
    OFFLINE = "offline"
    #: the node gives the new volumes their names
    SWITCHING = "switching"
    DONE = "done"
    FAILED = "failed"


#: The phases in which no task of the slot may start.
_HOLDING_PHASES = (Phase.STOPPING, Phase.OFFLINE, Phase.SWITCHING)
#: The phases in which the operation's node has work to do.
_NODE_PHASES = (Phase.ONLINE, Phase.LOADING, Phase.OFFLINE, Phase.SWITCHING)


class Mode(StrEnum):
    """What a backup holds."""

    #: the output of a command in the task, and the volumes that it does not cover
    DUMP = "dump"
    #: the volumes, while no task runs
    STOPPED = "stopped"
    #: the volumes, while the task may write to them
    LIVE = "live"


class SlotVolume(Record, frozen=True, kw_only=True):
    """A local volume of a slot, with its templates expanded."""

    name: str
    labels: Labels = NO_LABELS


class Backup(Record, frozen=True, kw_only=True):
    """One snapshot in a repository."""

    #: restic's id of the snapshot
    id: str
    mode: Mode
    slot: int = 0
    at: Timestamp = 0
    size_bytes: int = 0
    #: the names of the volumes that were not empty; this and `empty` have the paths of host folders too
    filled: tuple[str, ...] = ()
    #: the names of the empty volumes
    empty: tuple[str, ...] = ()
    #: the swarm's `--backup-to` at that time
    location: str = ""
    #: in a slot's last backup, the services that had its volumes before, each with the id of its
    #: last backup of them
    former_names: Labels = NO_LABELS
    #: whether a live backup has read a snapshot, so that its files are of one instant
    is_snapshot: bool = False
    #: the swarm and epoch that wrote the backup (`volumes.ancestry`); set only in a repository's
    #: listing
    mark: str = ""
    #: set only in the last backup of the swarm's state: when another swarm last saved its state to
    #: the same repository, if that was in this epoch
    twin_at: Timestamp = 0

    @property
    def is_mirror(self) -> bool:
        """Whether this describes a mirror's copy, which is in no repository and has no id."""
        return not self.id

    @property
    def kind(self) -> str:
        """The word for it in messages: "mirror" or "backup"."""
        return "mirror" if self.is_mirror else "backup"


class Operation(Record, frozen=True, kw_only=True):
    """One operation."""

    action: Action
    #: the service's name, not its id, because the data outlives the service; empty for the swarm's
    #: own state
    service: str
    slot: int
    #: a unique id of this operation, unlike `id`, which it shares with earlier ones of its kind
    run: str
    phase: Phase = Phase.QUEUED
    #: the phases that follow
    ahead: tuple[Phase, ...] = ()
    queued_at: Timestamp
    #: when `phase` began
    since: Timestamp
    #: whether a client has asked for the operation, and not a schedule
    is_requested: bool = False
    #: the slot's home when the operation began
    source: NodeID = NO_NODE
    #: the node that does the work, and is the home afterwards; if it is empty, the leader chooses
    #: one
    node_id: NodeID = NO_NODE
    volumes: tuple[SlotVolume, ...] = ()
    #: the normalised paths of the host folders that it moves, saves or restores; from
    #: `features.LEVEL_0_7` on
    folders: tuple[str, ...] = ()
    #: set for a backup or an export
    mode: Mode | None = None
    #: for a restore, the backup to restore; for a backup, the slot's last good one
    backup: Backup | None = None
    #: for a backup, whether volumes that had files may now be empty or new
    allows_empty: bool = False
    #: for a restore, whether it is given up if the home returns
    is_for_lost_home: bool = False
    #: the container in which a dump is made or loaded
    container_id: str = ""
    #: whether the node has finished its work in this phase
    is_reported: bool = False
    #: whether the operation has stopped the slot
    has_stopped: bool = False
    done_bytes: int = 0
    total_bytes: int = 0
    #: why the operation waits, or why it has failed
    problem: str = ""
    #: the volumes that have the data from before the switch
    kept: tuple[str, ...] = ()
    #: for a backup, when the first attempt since the last good backup was queued; 0 if this one is
    #: good
    owed_since: Timestamp = 0
    #: why the previous operation has failed
    earlier_problem: str = ""
    #: the services whose tasks all have the slot's home, and stop with it
    sharers: tuple[str, ...] = ()
    #: what a restore or a trial did not bring back
    warnings: tuple[str, ...] = ()
    #: for an import, whether it may replace a volume that has files
    may_replace: bool = False
    #: for an import or export, whether no service mounts its volume; `service` then need not exist
    is_unmounted: bool = False
    #: how often it was interrupted and queued again
    retries: int = 0
    #: for a restore, whether the leader has queued it because the home is down
    is_failover: bool = False
    #: whether the home has sent a last snapshot after its tasks were cut off, so that the fail-over
    #: loses nothing
    has_last_round: bool = False
    #: whether the new volumes are made in the node's pool, if it has one
    is_pooled: bool = False
    #: whether a move sends snapshots, a backup reads one, or a restore takes the mirror's
    uses_snapshots: bool = False
    #: the *stamps* (marker files that identify a copy's data) that the source volumes must have
    source_stamps: tuple[Stamp, ...] = ()
    #: the stamps that the new volumes get
    new_stamps: tuple[Stamp, ...] = ()
    #: for a trial, whether it has the phase `STARTING`
    starts_services: bool = False
    #: for a move, whether the slot must leave its source, which is drained or fails the
    #: constraints; it has this meaning from `features.LEVEL_0_7` on
    is_for_drain: bool = False
    #: for such a move, the nodes on which it has failed, once for each attempt
    failed_nodes: tuple[NodeID, ...] = ()
    #: for such a move, whether a user has ended it, so that it is not tried again
    is_cancelled: bool = False
    #: for a prune, the part of the repository that it reads first, from 1; 0 if it reads none
    check_part: int = 0
    #: for a prune, whether a check has found damage, and no prune has succeeded since.  For a
    #: restore, whether its `snapshot`, or one of its `old_copies`, is gone
    has_found_damage: bool = False
    #: for a prune, whether the slot has no schedule, so that its backups are checked and all of
    #: them stay
    is_check_only: bool = False
    #: the revision of its stack whose data it saves or restores
    revision: int = 0
    #: for a restore, the `run` of the snapshot that it takes from its node's pool
    snapshot: str = ""
    #: for a restore, the `SavedHome.old_copies` that it takes on its node
    old_copies: Labels = NO_LABELS
    #: for a restore, whether it reads no copy, because a user has given up the data of a home that
    #: is down; from `features.LEVEL_0_7` on
    starts_empty: bool = False

    @property
    def is_undo(self) -> bool:
        """Whether the operation is part of an undo, which is a rollback with data."""
        return bool(self.revision) and self.action is Action.RESTORE

    @property
    def is_save(self) -> bool:
        """Whether the operation saves data for a release, which waits for it."""
        return bool(self.revision) and not self.is_undo

    @property
    def stays_on_node(self) -> bool:
        """Whether it needs neither a repository nor another node.

        It saves data in its node's pool, restores what its node has saved, or starts a slot empty.
        """
        is_local_restore = bool(self.snapshot or self.old_copies) or self.starts_empty
        return self.action is Action.SNAPSHOT or is_local_restore

    @property
    def reads_mirror(self) -> bool:
        """Whether it restores the mirror's copy.  `backup` then only describes that copy."""
        return self.action in (Action.RESTORE, Action.TRIAL) and self.uses_snapshots

    @property
    def is_in_place(self) -> bool:
        """Whether it moves the volumes into or out of the pool of their home."""
        return self.action is Action.MOVE and bool(self.source) and self.source == self.node_id

    @property
    def has_archive(self) -> bool:
        """Whether a client sends or receives its data."""
        return self.action in (Action.IMPORT, Action.EXPORT)

    @property
    def adds_to_store(self) -> bool:
        """Whether it imports a version of a folder, which replaces nothing and stops no task."""
        is_import = self.action is Action.IMPORT and self.is_unmounted
        return is_import and any(is_store(volume.name) for volume in self.volumes)

    @property
    def task_prefixes(self) -> tuple[str, ...]:
        """The prefixes of the names of the tasks that the operation stops."""
        return (f"{self.subject}.", *(f"{name}." for name in self.sharers))

    @property
    def id(self) -> str:
        """The operation's key in the store."""
        return operation_id(self.service, self.slot, self.action)

    @property
    def subject(self) -> str:
        """The name of the slot, such as `db.1`, or `STATE`."""
        return f"{self.service}.{self.slot}" if self.service else STATE

    @property
    def title(self) -> str:
        """The operation's name in messages, such as `trial restore of db.1`."""
        if self.is_check_only:
            return f"backup check of {self.subject}"
        if self.starts_empty:
            return f"empty start of {self.subject}"
        what = "trial restore" if self.action is Action.TRIAL else self.action
        return f"{what} of {self.subject}"

    @property
    def has_ended(self) -> bool:
        """Whether it is done or has failed."""
        return self.phase in (Phase.DONE, Phase.FAILED)

    @property
    def is_retried(self) -> bool:
        """Whether it has failed, and the leader queues it again: a fail-over, or a drain's move."""
        is_needed = self.is_failover or (self.is_for_drain and not self.is_cancelled)
        return is_needed and self.phase is Phase.FAILED

    @property
    def failure(self) -> str:
        """Why the operation has failed, or while it is open, why the previous one did.

        It is empty after a success.
        """
        if self.has_ended:
            return self.problem if self.phase is Phase.FAILED else ""
        return self.earlier_problem

    @property
    def is_under_way(self) -> bool:
        """Whether it has begun and not ended."""
        return not self.has_ended and self.phase is not Phase.QUEUED

    @property
    def holds_slot(self) -> bool:
        """Whether no task of the slot may start."""
        return self.phase in _HOLDING_PHASES and not self.adds_to_store

    @property
    def awaits_node(self) -> bool:
        """Whether its node has work to do now."""
        if self.phase is Phase.LOADING and not self.container_id:
            return False  # the scratch service has no container yet that could load the dump
        return self.phase in _NODE_PHASES and not self.is_reported

    @property
    def must_finish(self) -> bool:
        """Whether it cannot be given up, because it may have switched some volumes of the home."""
        return self.holds_slot and self.phase is Phase.SWITCHING and self.source == self.node_id

    @property
    def reads_dump(self) -> bool:
        """Whether it restores a dump, or tries to."""
        is_dump = self.backup is not None and self.backup.mode is Mode.DUMP
        return is_dump and self.action is not Action.BACKUP

    @property
    def scratch_name(self) -> str:
        """The name of the scratch service that loads a dump."""
        return f"{self.service[:40]}-restore-{self.run[-8:]}"

    def incoming(self, volume: str) -> str:
        """Return the name of the volume that is filled to take the place of `volume`."""
        return f"{volume}{INCOMING_INFIX}{self.run[-8:]}"


def operation_id(service: str, slot: int, action: Action) -> str:
    """Return an operation's key in the store, such as `db.1/backup`."""
    return f"{service}.{slot}/{action}"


def describe_incoming_mount(volume: str) -> str:
    """Explain that only an operation's scratch service may mount the volume that it fills."""
    return f"volume {volume} belongs to a move or a restore, which removes it: mount another volume"
