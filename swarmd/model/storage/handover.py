"""The leader's record of a project on its way from Docker Compose to the swarm, or back.

A *take-over* moves a project and its data from Compose to the swarm.  A *hand-back* returns them to
Compose.  *Handover* is the word for both.
"""

import hashlib
from collections.abc import Mapping
from enum import StrEnum

import msgspec

from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.model.storage.operation import Operation
from swarmd.model.storage.take_over import Order
from swarmd.ports import Timestamp
from swarmd.ports.compose import ComposeContainer


class Stage(StrEnum):
    """The stage of a handover. docs/design/take-over.md describes the work of each."""

    COPYING = "copying"
    STOPPING = "stopping"
    SWITCHING = "switching"
    #: from this stage on, the data belongs to the new side
    STARTING = "starting"
    DONE = "done"
    REVERTING = "reverting"
    REVERTED = "reverted"

    @property
    def has_ended(self) -> bool:
        """Whether the leader has no more work."""
        return self in (Stage.DONE, Stage.REVERTED)

    @property
    def is_before_commit(self) -> bool:
        """Whether a failure in this stage would leave the old side running."""
        return self in (Stage.COPYING, Stage.STOPPING, Stage.SWITCHING)


class Return(Record, frozen=True, kw_only=True):
    """One volume of a hand-back, and where Compose expects its files."""

    #: the copy, described as a move so that the volume's node checks and sends it like one
    move: Operation
    #: a volume's name, or an absolute path without links
    destination: str
    #: for a single file, its name in the volume
    file_name: str = ""
    #: the generation in the volume's record, if it has one
    generation: int = 0

    @property
    def volume(self) -> str:
        """The volume's name in the swarm."""
        return self.move.volumes[0].name

    @property
    def is_in_place(self) -> bool:
        """Whether Compose mounts the same copy that the tasks have, so that nothing is copied."""
        return self.volume == self.destination and self.move.source == self.move.node_id


class Handover(Record, frozen=True, kw_only=True):
    """The latest take-over or hand-back of a stack."""

    #: the stack's name
    id: str
    #: distinguishes this handover from the stack's earlier ones
    run: str
    #: Compose's host
    node_id: NodeID
    principal: str = ""
    stage: Stage = Stage.COPYING
    #: when `stage` began
    since: Timestamp
    #: the value of `Cluster.begun_at` when the handover began
    epoch: int = 0
    #: whether the swarm has given the data to Compose, and has not run the project since
    is_returned: bool = False
    #: the order of a take-over; None for a hand-back
    order: Order | None = None
    #: for a take-over, the node to which each replica with data is pinned, by `settings.home_label`
    homes: Mapping[str, NodeID] = {}
    #: for a take-over, the sealed request that deploys the stack; empty if the client sends it
    plan_id: str = ""
    returns: tuple[Return, ...] = ()
    #: for a hand-back, container → its task's host name, by which programs may have stored data
    hostnames: Mapping[str, str] = {}
    #: for a hand-back, the services that it stops, in groups, with dependents first
    services: tuple[tuple[str, ...], ...] = ()
    #: for a hand-back, (kind, name) of each object that stays
    external: tuple[tuple[str, str], ...] = ()
    done_bytes: int = 0
    total_bytes: int = 0
    #: the volumes and paths that hold the data which was set aside
    kept: tuple[str, ...] = ()
    error: str = ""
    revert_error: str = ""

    @property
    def is_revocable(self) -> bool:
        """Whether the handover may still be given up.

        A take-over that is switching may not, because it may deploy at any moment.
        """
        is_take_over = self.order is not None
        if is_take_over and self.stage is Stage.SWITCHING:
            return False
        return self.stage.is_before_commit

    @property
    def lacks_start(self) -> bool:
        """Whether Compose has got the data, and its containers did not start."""
        return self.is_returned and self.stage is Stage.DONE and bool(self.error)

    @property
    def title(self) -> str:
        """The handover's name in messages, such as `hand-back of shop`."""
        return f"{'take-over' if self.order else 'hand-back'} of {self.id}"


class Taken(Record, frozen=True, kw_only=True):
    """What a take-over has recorded of one source of Compose's mounts."""

    #: see `Return.destination`
    destination: str
    volume: str
    file_name: str = ""


class Site(Record, frozen=True, kw_only=True):
    """What a node reports about a project before a hand-back."""

    #: includes the removed containers that the node can create again
    containers: tuple[ComposeContainer, ...] = ()
    #: the source of a mount → where that source leads now
    destinations: Mapping[str, str] = {}
    #: the source of a mount → what the take-over has recorded of it
    taken: Mapping[str, Taken] = {}
    #: whether Compose has started a container since the take-over
    has_run_again: bool = False
    #: copied path → one file in it that has changed since the take-over
    changed: Mapping[str, str] = {}
    #: container → `hash_variable` of each variable in its environment
    variables: Mapping[str, frozenset[bytes]] = {}
    #: the networks that the node has to create again
    networks: tuple[str, ...] = ()
    #: whether this node has the record of the project's take-over
    is_origin: bool = False
    #: why the containers could not start
    problem: str = ""


def hash_variable(assignment: str) -> bytes:
    """Hash a `NAME=VALUE`, so that the leader can compare it although it stays on its node."""
    return hashlib.sha256(assignment.encode(errors="replace")).digest()[:8]


def needs_replacement(container: ComposeContainer, hostnames: Mapping[str, str]) -> bool:
    """Whether a hand-back creates the container anew, for its host name or for a store's volume."""
    needs_new_hostname = hostnames.get(container.name, container.hostname) != container.hostname
    return needs_new_hostname or any(mount.is_in_container for mount in container.mounts)


class Step(Record, frozen=True, kw_only=True):
    """A node's report on its work in one stage."""

    is_done: bool = False
    done_bytes: int = 0
    total_bytes: int = 0
    kept: tuple[str, ...] = ()
    error: str = ""


class Report(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A handover as the API shows it."""

    run: str
    host: str
    stage: Stage
    is_take_over: bool
    is_returned: bool
    lacks_start: bool
    done_bytes: int = 0
    total_bytes: int = 0
    kept: tuple[str, ...] = ()
    error: str = ""
    revert_error: str = ""
