"""Defines a node's state for one task: desired, observed in the engine, and saved on disk.

`Local` has all three.  Its `task` and `spec` are what the leader wants, its `sighting` is the last
inspection of the container, and its `memory` is the part that survives a restart of swarmd.
"""

from enum import Enum

import msgspec

from swarmd.lib.redact import redacted
from swarmd.model.base import Record
from swarmd.model.containers.container_options import options_of
from swarmd.model.ids import TaskID
from swarmd.model.names import is_mutable
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.model.task import HostPort, PortState, Task, TaskState, TaskStatus, task_name
from swarmd.ports import Container, Timestamp
from swarmd.wire.task_networks import TaskNetworks


class Stopping(Record, frozen=True, kw_only=True):
    """The saved progress of stopping a container."""

    #: earliest time for the stop signal; until then open connections can finish
    signal_at: Timestamp
    kill_at: Timestamp
    #: whether the task's connections are drained: no node is known to send it new ones.  The stop
    #: signal waits for this
    is_led_away: bool = True
    #: whether the engine accepted the stop signal
    is_signalled: bool = False
    #: whether the container failed its health check, so that the task ends FAILED, not SHUTDOWN
    is_unhealthy: bool = False
    #: whether the task is stopped because its engine or host is about to stop
    is_interrupted: bool = False
    #: whether somebody else sent the stop signal, perhaps with a longer grace period
    is_foreign: bool = False
    #: whether the task is stopped because its lease has expired: the leader was silent for so long
    #: that it may start this replica on another node (see `leases`)
    is_fenced: bool = False
    #: the output of the failed health check; checks during the stop only reflect the stop
    health_output: str = ""


class HookRun(Record, frozen=True, kw_only=True):
    """The saved progress of the hooks after a start, or of those before a stop."""

    #: the number of hooks that have succeeded
    done: int = 0
    #: the engine's exec for the next hook, which may have been started
    exec_id: str = ""
    #: the deadline for all hooks together; 0 until they have begun
    ends_at: Timestamp = 0
    #: why the current hook failed
    problem: str = ""


class Memory(Record, frozen=True, kw_only=True):
    """What the agent keeps on disk of one task."""

    task_id: TaskID
    status: TaskStatus
    #: the id of the task's container; empty if none was created
    container_id: str = ""
    stopping: Stopping | None = None
    #: why the readiness probe fails; "" if it passes, and None if there is no verdict yet
    readiness: str | None = None
    #: why the liveness probe has failed, which stops the task
    not_live: str = ""
    post_start: HookRun = HookRun()
    pre_stop: HookRun = HookRun()
    #: the result of waiting for the task's port; None while waiting, or if there is no such wait
    port_state: PortState | None = None
    #: the engine's warnings from creating the container
    warnings: tuple[str, ...] = ()


class Image(Enum):
    """What is known about the presence of the task's image on this node."""

    #: the registry may have a newer image of that name, and was not asked for this spec version
    UNASKED = "unasked"
    #: assumed to be present, which saves an inspection; the create fails if it is not
    ASSUMED = "assumed"
    MISSING = "missing"
    #: no local image has the known digest; the tag may point to it, or to an older local image
    STALE = "stale"
    #: a pull was attempted; the create shows whether the image is present
    TRIED = "tried"


class Sighting(msgspec.Struct, frozen=True, kw_only=True):
    """The result of the last inspection; `container` is None if it does not exist."""

    container: Container | None


class Local(msgspec.Struct, frozen=True, kw_only=True):
    """One task on this node: its desired, observed and saved state."""

    task: Task
    spec: ServiceSpec
    memory: Memory
    #: the last inspection; None if the container must be inspected first
    sighting: Sighting | None = None
    #: whether the task is no longer assigned, so that its container must be removed
    is_condemned: bool = False
    image: Image = Image.UNASKED
    #: why the last pull failed; becomes the task's error if there is no local image
    pull_error: str = ""
    #: see `Pulled.image_id`
    image_id: str = ""
    #: the digest that the first node pulled for this spec version; empty if unknown or unavailable
    digest: str = ""
    #: a digest that could not be pulled, or a local image that is gone; the tag is used instead
    lost_image: str = ""
    #: the id of the image that this version has run here, if it has no digest; empty until then
    local_image: str = ""
    #: the value of X-Registry-Auth; None if it is needed, but was lost when swarmd restarted
    registry_auth: str | None = ""
    networks: TaskNetworks | None = None
    #: the folder of the task's secrets and configs; empty if it has none, or they may be missing
    files_at: str = ""
    #: the engine's error message if the container's name was in use
    conflict: str = ""
    #: whether a container that swarmd does not own has this task's container name
    is_name_foreign: bool = False
    #: whether the container may be incomplete: it may lack networks, because swarmd died while
    #: creating it
    is_doubtful: bool = False
    #: the exit code from the engine's `die` event
    exit_code: int | None = None
    #: whether the container was seen unstarted, and no start was requested since
    is_unstarted: bool = False
    #: whether the engine has stopped, and the container has not been seen running since
    is_cut_off: bool = False
    #: whether the container was started before the host's last boot
    is_of_earlier_boot: bool = False
    #: the engine's error message if it refused the start
    start_error: str = ""
    #: the number of consecutive failed actions
    failures: int = 0
    #: the earliest time to retry a failed action
    retry_at: Timestamp = 0
    #: see `StoredSpec.shared_image`
    shared_image: str = ""

    def __repr__(self) -> str:
        return redacted(self, "registry_auth")

    @property
    def state(self) -> TaskState:
        """The task's state, as it will be reported."""
        return self.memory.status.state

    @property
    def container(self) -> Container | None:
        """The container as last inspected; None if unknown or absent."""
        return self.sighting.container if self.sighting else None

    @property
    def is_wanted(self) -> bool:
        """Whether the task is still assigned and has not been asked to shut down."""
        return not self.is_condemned and self.task.desired_state.rank < TaskState.SHUTDOWN.rank

    @property
    def awaits_readiness(self) -> bool:
        """Whether the task has a readiness probe that has not passed yet."""
        is_pending = self.state is TaskState.STARTING and self.memory.readiness != ""
        return is_pending and options_of(self.spec).ready is not None

    @property
    def unreadiness(self) -> str:
        """Why the readiness probe fails, or "".

        Until the probe has a verdict, as after a restart, the last reported status tells this.
        """
        if self.memory.readiness is not None:
            return self.memory.readiness
        return self.memory.status.err if self.memory.status.fails_probe else ""

    @property
    def lacks_files(self) -> bool:
        """Whether the task has secrets or configs that may still have to be fetched."""
        container = container_spec(self.spec)
        return bool(container.secrets or container.configs) and not self.files_at

    @property
    def image_name(self) -> str:
        """The image reference to pull and run, pinned to its digest if that is known."""
        image = container_spec(self.spec).image
        return f"{image}@{self.digest}" if self.digest and is_mutable(image) else image

    @property
    def pinned_image(self) -> str:
        """The id of the local image to run, or "".  A job always runs the newest build instead."""
        return "" if self.digest or self.spec.mode.kind.is_job else self.local_image

    @property
    def reference(self) -> str:
        """The container's id or name, for calls to the engine."""
        if self.conflict or not self.memory.container_id:
            return task_name(self.task, self.spec.name)
        return self.memory.container_id


def container_spec(spec: ServiceSpec) -> ContainerSpec:
    """Return the service's container spec, or an empty one, which the create then rejects."""
    return spec.task_template.container_spec or ContainerSpec()


def list_host_ports(spec: ServiceSpec, container: Container) -> tuple[HostPort, ...]:
    """Return the ports with mode=host, as the engine has bound them."""
    host_mode_ports = {
        (port.protocol or "tcp", port.target_port) for port in spec.ports if not port.is_ingress
    }
    return tuple(
        HostPort(protocol=protocol, target_port=target, published_port=published)
        for protocol, target, published in container.ports
        if (protocol, target) in host_mode_ports
    )
