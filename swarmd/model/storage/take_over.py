"""The messages between a client and a node while a project is taken over from Docker Compose.

The node copies the project's data into volumes, and stops Compose's containers.  Until the
*commit*, which gives the data to the swarm, the node can revert this and start the containers
again.
"""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from swarmd.ports.compose import ComposeContainer

#: A node reverts the take-over if its client is silent for this long before the commit.
CLIENT_TIMEOUT_S = 30.0


class Phase(StrEnum):
    """The phase of a take-over on its node."""

    NONE = ""
    COPYING = "copying"
    COPIED = "copied"
    STOPPING = "stopping"
    STOPPED = "stopped"
    #: tasks may write from now on, so the node no longer reverts anything by itself
    COMMITTED = "committed"
    DEPLOYED = "deployed"
    REVERTING = "reverting"
    REVERTED = "reverted"

    @property
    def is_committed(self) -> bool:
        """Whether the data belongs to the swarm."""
        return self in (Phase.COMMITTED, Phase.DEPLOYED)

    @property
    def is_busy(self) -> bool:
        """Whether the node may yet stop or start Compose's containers."""
        return not self.is_committed and self not in (Phase.NONE, Phase.REVERTED)


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    pass


class Installation(_Message, frozen=True, kw_only=True):
    """The containers and networks that Docker Compose has created for a project on one node."""

    containers: tuple[ComposeContainer, ...] = ()
    #: for each of the project's own networks and of `bridges`, the containers in it that are not
    #: the project's
    networks: Mapping[str, tuple[str, ...]] = {}
    phase: Phase = Phase.NONE
    #: whether Compose has started a container since a take-over
    has_run_again: bool = False
    #: whether the project has run again and was then removed; `containers` are those of the
    #: take-over
    is_removed: bool = False
    #: the containers' networks that an overlay can extend, each with whether it is internal
    bridges: Mapping[str, bool] = {}


class Copy(_Message, frozen=True, kw_only=True):
    """A mount of a container, and the volume for its data.  Only the node knows the path."""

    container: str
    target: str
    #: if the container mounts this same volume, the volume stays in use and the copy is set aside
    volume: str
    labels: Mapping[str, str] = {}
    #: for a single file, its name in the volume
    file_name: str = ""
    #: whether an existing volume of that name is an old copy, and is set aside
    may_replace: bool = False


class Order(_Message, frozen=True, kw_only=True):
    """A request to bring a take-over to a phase.

    The client repeats it until the node has reached that phase.
    """

    #: the id of this attempt, which the client chooses
    run: str = ""
    goal: Phase = Phase.NONE
    #: the ids of all containers that the client has planned with
    containers: tuple[str, ...] = ()
    copies: tuple[Copy, ...] = ()
    #: those of Compose's networks whose names the stack needs
    networks: tuple[str, ...] = ()
    #: each service's dependencies according to the files, because Compose 1 does not label them
    dependencies: Mapping[str, tuple[str, ...]] = {}


class Status(_Message, frozen=True, kw_only=True):
    """A node's answer to an order."""

    phase: Phase
    done_bytes: int = 0
    total_bytes: int = 0
    #: the volumes that keep the data of the named volumes as Compose left it
    kept: tuple[str, ...] = ()
    #: whether a task of the stack has started with a volume on this node
    has_started: bool = False
    #: why the take-over is reverted
    error: str = ""
    #: what could not be reverted
    revert_error: str = ""
