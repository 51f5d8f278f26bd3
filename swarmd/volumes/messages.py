"""The messages between a node and the leader about volume operations and mirrors.

An *operation* is a move, backup or restore of the volumes of a *slot* (one replica).  The leader
sends an `Order` for each phase, and the node answers with `Report`s.  A *mirror* copies a slot's
volumes from its *home* to a second node, the *target*, and each update of that copy is a *round*.
In all messages, `id` names the operation or mirror, and `run` tells one attempt from the next.
"""

from collections.abc import Mapping

from swarmd.agent.actions import Pull
from swarmd.model.base import Record
from swarmd.model.storage.dumped_parts import DumpedParts
from swarmd.model.storage.operation import Backup, Phase
from swarmd.ports.volumes import Repository
from swarmd.volumes.ancestry import Ancestry


class FormerRepository(Record, frozen=True, kw_only=True):
    """The repository that has a slot's backups from before its service was renamed."""

    service: str
    #: the id of the last backup there that is the slot's
    last_id: str
    repository: Repository


class Order(Record, frozen=True, kw_only=True):
    """What a node needs for its work, beyond the operation's record."""

    repository: Repository | None = None
    #: the address of the node that a move copies from
    source_address: str = ""
    #: the command that makes or loads a dump
    command: tuple[str, ...] = ()
    #: the retention policy: how many backups to keep, by restic's unit, such as `last`
    keep: Mapping[str, int] = {}
    stack: str = ""
    #: the volumes that a dump covers, or None if the service does not say
    dumped: tuple[str, ...] | None = None
    #: for each image that a move or a mirror needs, the pulls to try in turn
    images: tuple[tuple[Pull, ...], ...] = ()
    #: always set: a node of 0.6 otherwise fails where it should report a warning
    keeps_warnings: bool = False
    #: other repositories that may have the backup to restore
    former: tuple[FormerRepository, ...] = ()
    #: the service has inherited backups, and so may have no repository of its own yet
    is_renamed: bool = False
    #: marks new snapshots, and tells which ones are the swarm's own
    ancestry: Ancestry | None = None
    #: what a dump covers in the volumes that are mounted by subpaths
    divided: tuple[DumpedParts, ...] = ()
    #: those host folders of a restore that another slot of the node uses; from `LEVEL_0_7` on
    folders_of_others: tuple[str, ...] = ()


class Report(Record, frozen=True, kw_only=True):
    """A node's progress in one phase.  A node also sends one to ask for that phase's order."""

    id: str
    run: str
    phase: Phase
    done_bytes: int = 0
    total_bytes: int = 0
    is_done: bool = False
    error: str = ""
    #: the snapshot that a backup has made
    backup: Backup | None = None
    #: the names of the volumes in which a switch has kept the old data
    kept: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    #: whether the error is that swarmd has restarted
    is_interrupted: bool = False
    #: what the backup of the state lacks
    unsaved: str = ""
    #: see `Operation.has_last_round`
    has_last_round: bool = False
    #: whether the error is damage that a prune's check has found
    has_found_damage: bool = False


class Round(Record, frozen=True, kw_only=True):
    """What a mirror's target reports after each round."""

    id: str
    run: str
    #: the volumes of the snapshot that the target has stored
    volumes: tuple[str, ...] = ()
    volume_ids: tuple[str, ...] = ()
    absent: tuple[str, ...] = ()
    #: the nanoseconds since the target asked for that snapshot
    age: int = 0
    problem: str = ""
    is_refused: bool = False
    needs_move: bool = False
    #: unread; a node of 0.6 sends it, besides its `ImageReport`
    image_problem: str = ""
    #: the rounds have failed for so long that another node should try
    keeps_failing: bool = False
    #: the name of the snapshot that the target has stored
    snapshot: str = ""
    #: Only the home sets this: see `Mirror.has_conflict`.
    has_conflict: bool = False


class ImageReport(Record, frozen=True, kw_only=True):
    """What a node with a mirror reports about the slot's images, independently of its rounds."""

    id: str
    #: see `Mirror.image_problem`; None if the node only asks for the images
    problem: str | None = None


class LostSaves(Record, frozen=True, kw_only=True):
    """Names the snapshots from before deployments that a node has lost, or is about to delete."""

    #: see `SavedHome.snapshot`
    snapshots: tuple[str, ...]
    #: whether the saves are deleted because the pool is full
    is_for_room: bool = False


class Departure(Record, frozen=True, kw_only=True):
    """What becomes of the data of a node that leaves the swarm."""

    #: why the node may leave only by force, and what to do instead
    refusal: str = ""
    #: the moves that a forced leave waits for, such as `db.1 to host3`
    moves: tuple[str, ...] = ()
    #: what stays behind
    warnings: tuple[str, ...] = ()
