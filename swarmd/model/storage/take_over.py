"""What a client and a node tell each other while a project is taken over from Docker Compose."""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from swarmd.ports.compose import ComposeContainer

#: A node takes everything back if its client is silent for this long before the commit.
CLIENT_TIMEOUT_S = 30.0


class Phase(StrEnum):
    """How far a take-over is."""

    NONE = ""
    COPYING = "copying"
    COPIED = "copied"
    STOPPING = "stopping"
    STOPPED = "stopped"
    #: tasks may write from now on, so the node takes nothing back by itself
    COMMITTED = "committed"
    DEPLOYED = "deployed"
    REVERTING = "reverting"
    REVERTED = "reverted"

    @property
    def is_committed(self) -> bool:
        """Whether the data is the swarm's."""
        return self in (Phase.COMMITTED, Phase.DEPLOYED)

    @property
    def is_busy(self) -> bool:
        """Whether the node may yet stop or start Compose's containers."""
        return not self.is_committed and self not in (Phase.NONE, Phase.REVERTED)


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    pass


class Installation(_Message, frozen=True, kw_only=True):
    """What Docker Compose has made of a project on one node."""

    containers: tuple[ComposeContainer, ...] = ()
    #: each of its own networks and of `bridges` → the containers in it that are not the project's
    networks: Mapping[str, tuple[str, ...]] = {}
    phase: Phase = Phase.NONE
    #: Compose has started a container since a take-over
    has_run_again: bool = False
    #: it has run again, and is gone; the containers are those of the take-over
    is_removed: bool = False
    #: its containers' networks that an overlay can extend → whether that one is internal
    bridges: Mapping[str, bool] = {}


class Copy(_Message, frozen=True, kw_only=True):
    """A mount of a container, and the volume for its data.  Only the node knows the path."""

    container: str
    target: str
    #: if the container mounts this very volume, it stays in use and the copy is set aside
    volume: str
    labels: Mapping[str, str] = {}
    #: of a single file, in the volume
    file_name: str = ""
    #: an existing volume of that name is an old copy, and is set aside
    may_replace: bool = False


class Order(_Message, frozen=True, kw_only=True):
    """Asks a node to bring a take-over to a phase.  The client repeats it until that is reached."""

    #: chosen by the client
    run: str = ""
    goal: Phase = Phase.NONE
    #: the ids of all containers that the client has planned with
    containers: tuple[str, ...] = ()
    copies: tuple[Copy, ...] = ()
    #: those of Compose's networks whose names the stack needs
    networks: tuple[str, ...] = ()
    #: by service, as the files have them.  The containers of Compose 1 do not tell theirs
    dependencies: Mapping[str, tuple[str, ...]] = {}


class Status(_Message, frozen=True, kw_only=True):
    """A node's answer to an order."""

    phase: Phase
    done_bytes: int = 0
    total_bytes: int = 0
    #: the volumes that hold the named ones as Compose left them
    kept: tuple[str, ...] = ()
    #: a task of the stack has started with a volume on this node
    has_started: bool = False
    #: why it is taken back
    error: str = ""
    #: what could not be taken back
    revert_error: str = ""
