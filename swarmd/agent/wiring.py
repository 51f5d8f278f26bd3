"""The ports and hooks that the daemon passes to its agent.

A *port* is an interface for I/O, such as the engine or the disk.  A *hook* is a callback into the
rest of the daemon.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import nullcontext

import msgspec

from swarmd.agent._renewals import AskRenewal
from swarmd.agent.description import NodeFacts
from swarmd.agent.executor import Admit, GuardStart, NodeNetworks
from swarmd.agent.folders.downloads import RestoreFolder
from swarmd.agent.presence import LocalContainer
from swarmd.agent.pulls import FetchImage
from swarmd.agent.session import Connect
from swarmd.model.assignment import SessionMessage
from swarmd.model.faults import Fault
from swarmd.ports import Clock, Disk, Engine, Kernel, MemoryFiles, Random
from swarmd.ports.bundle import Ports
from swarmd.ports.task_probes import TaskProbes
from swarmd.ports.volumes import VolumeFiles


class AgentPorts(msgspec.Struct, frozen=True, kw_only=True):
    """The ports through which an agent does I/O."""

    engine: Engine
    clock: Clock
    random: Random
    disk: Disk
    memory_files: MemoryFiles
    task_probes: TaskProbes
    volume_files: VolumeFiles | None = None
    kernel: Kernel | None = None

    @classmethod
    def of(cls, ports: Ports) -> AgentPorts:
        """Select the agent's ports from the daemon's."""
        return cls(**{name: getattr(ports, name) for name in cls.__struct_fields__})


class AgentHooks(msgspec.Struct, frozen=True, kw_only=True):
    """The callbacks through which the agent queries and notifies the daemon.

    The callbacks are called on the loop and must not block; they may not call the agent back.
    """

    #: returns a client of the leader; raises SwarmError or ConnectionError if none is found
    connect: Connect
    #: what the daemon knows of the node; asked before each description
    facts: Callable[[], NodeFacts]
    networks: NodeNetworks
    fetch_image: FetchImage
    #: gets every session message, the first too; returns whether the node follows that leader
    on_session: Callable[[SessionMessage], bool]
    #: called with all local task containers when one changes; the first call comes after the
    #: containers from before this process were inspected
    on_local: Callable[[tuple[LocalContainer, ...]], None]
    #: called when the engine becomes reachable; its state may have changed
    on_engine: Callable[[], None]
    #: called when a standalone container is created, removed, started or stopped
    on_standalone: Callable[[], None]
    #: awaited before a container is removed, with its id; returns within half a minute
    before_removal: Callable[[str], Awaitable[None]]
    #: what is wrong with the daemon's other parts; asked before each heartbeat
    list_faults: Callable[[], Iterable[Fault]] = tuple
    #: takes a container's id, and returns the context manager that surrounds its start
    guard_start: GuardStart = nullcontext
    #: downloads a missing version of a project's folder from the backups
    restore_folder: RestoreFolder | None = None
    #: checks before a start that a task's volumes are the current copies of their data
    admit: Admit | None = None
    #: asks the leader to renew this node's leases, outside the session
    renew_leases: AskRenewal | None = None
