"""What a node and the leader tell each other about operations and mirrors."""

from collections.abc import Mapping

from swarmd.agent.actions import Pull
from swarmd.model.base import Record
from swarmd.model.storage.operation import Backup, Phase
from swarmd.ports.volumes import Repository
from swarmd.volumes.ancestry import Ancestry


class FormerRepository(Record, frozen=True, kw_only=True):
    """Where a slot's backups are from before its service was renamed."""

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
    keep: Mapping[str, int] = {}
    stack: str = ""
    #: the volumes that a dump covers; None if the service does not say
    dumped: tuple[str, ...] | None = None
    #: for each image that a move or a mirror needs, the pulls to try in turn; from `ROLLOUT_LEVEL` on
    images: tuple[tuple[Pull, ...], ...] = ()
    #: the leader stores the warnings of a report
    keeps_warnings: bool = False
    #: where else the backup to restore may be; from `FORMER_NAMES_LEVEL` on
    former: tuple[FormerRepository, ...] = ()
    #: the service has inherited backups, and so may have no repository of its own yet
    is_renamed: bool = False
    #: marks new snapshots, and tells which ones are the swarm's own; from `ANCESTRY_LEVEL` on
    ancestry: Ancestry | None = None


class Report(Record, frozen=True, kw_only=True):
    """A node's progress in one phase.  It also asks for that phase's order."""

    id: str
    run: str
    phase: Phase
    done_bytes: int = 0
    total_bytes: int = 0
    is_done: bool = False
    error: str = ""
    #: the snapshot that a backup has made
    backup: Backup | None = None
    kept: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    #: the error is a restart of swarmd
    is_interrupted: bool = False
    #: what the backup of the state lacks
    unsaved: str = ""
    #: see `Operation.has_last_round`
    has_last_round: bool = False
    #: the error is damage that a prune's check has found
    has_found_damage: bool = False


class Round(Record, frozen=True, kw_only=True):
    """What a mirror's target reports after each round."""

    id: str
    run: str
    #: the volumes of the snapshot that it has stored
    volumes: tuple[str, ...] = ()
    volume_ids: tuple[str, ...] = ()
    absent: tuple[str, ...] = ()
    #: the nanoseconds since it asked for that snapshot
    age: int = 0
    problem: str = ""
    is_refused: bool = False
    needs_move: bool = False
    #: only for a leader that does not know `ImageReport`
    image_problem: str = ""
    #: the rounds have failed for so long that another node should try
    keeps_failing: bool = False
    #: the name of the snapshot that it has stored
    snapshot: str = ""
    #: the home sends this one: see `Mirror.has_conflict`
    has_conflict: bool = False


class ImageReport(Record, frozen=True, kw_only=True):
    """What a node with a mirror reports of its images, however seldom or slow its rounds are."""

    id: str
    #: see `Mirror.image_problem`; None if the node only asks for the images
    problem: str | None = None


class LostSaves(Record, frozen=True, kw_only=True):
    """The saves that a node's pool lacks, or is about to delete."""

    #: see `SavedHome.snapshot`
    snapshots: tuple[str, ...]
    #: the pool is full
    is_for_room: bool = False


class Departure(Record, frozen=True, kw_only=True):
    """What becomes of the data of a node that leaves the swarm."""

    #: why it may leave only by force, and what to do instead
    refusal: str = ""
    #: the moves that a forced leave waits for, such as `db.1 to host3`
    moves: tuple[str, ...] = ()
    #: what stays behind
    warnings: tuple[str, ...] = ()
