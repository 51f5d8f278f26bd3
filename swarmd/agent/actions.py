"""The actions that the worker gives the executor, and their outcomes.

The worker (`worker`) decides what to do for each task, and the executor (`executor`) does it.  An
action is one call of the engine, or one wait for the node.  A task has at most one action in
flight.  Every action ends in exactly one outcome, so nothing is assumed about an engine that did
not answer.  `Lost` means that the call may or may not have been carried out, which only an
inspection can tell.
"""

from typing import Literal

import msgspec

from swarmd.agent.assigned import SpecKey
from swarmd.model.base import Labels
from swarmd.model.containers.container_options import Hook
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.stamps import ExpectedCopy
from swarmd.model.storage.writers import WAITING_FOR_WRITER
from swarmd.model.task import Task
from swarmd.ports import Container
from swarmd.wire.task_networks import TaskNetworks

Phase = Literal["post_start", "pre_stop"]


class _Tagged(msgspec.Struct, frozen=True, kw_only=True):
    """Base of actions and outcomes.  They compare by value, so tests can state them."""


class Pull(_Tagged, frozen=True, kw_only=True):
    """Fetch an image, once for all tasks that wait for it.

    Cancelled when its task is no longer wanted.  The leader also sends it to nodes for a pre-pull,
    so its fields are a wire format.
    """

    image: str
    #: the spec version that names the image
    version: SpecKey
    #: whether the node has no image of that name, so that the task must wait for the pull.  If
    #: False, the task goes ahead with the local image when the registry does not answer in time
    is_needed: bool = False
    #: value of X-Registry-Auth, or empty
    registry_auth: str = ""
    #: whether to copy the image from another node if the pull fails
    is_shared: bool = False
    #: whether the digest or id in `image` comes from the spec itself, and not from a worker
    is_pinned: bool = False
    #: the disk usage, in percent, above which the image is removed once it is unneeded; 0 selects
    #: the default
    prune_at: int = 0
    policy: PullPolicy = PullPolicy.ALWAYS
    #: see `StoredSpec.shared_image`
    shared_image: str = ""

    def __repr__(self) -> str:
        """Omit the credentials, because actions are logged."""
        return f"Pull(image={self.image!r}, is_needed={self.is_needed})"


class AwaitNetworks(_Tagged, frozen=True, kw_only=True):
    """Wait until the task's networks are set up on this node.  Cancelled like a `Pull`."""

    task: Task


class BringFiles(_Tagged, frozen=True, kw_only=True):
    """Fetch the task's secrets and configs into this node's memory.  Cancelled like a `Pull`."""

    task: Task
    spec: ServiceSpec


class Create(_Tagged, frozen=True, kw_only=True):
    """Create the container and its endpoints."""

    task: Task
    spec: ServiceSpec
    #: the spec's image, with its digest if that is known
    image: str
    #: the id of a local image to use instead, if it still exists and `image` now names another
    local_image: str = ""
    networks: TaskNetworks
    #: the folder of the task's secrets and configs; empty if it has none
    files_at: str = ""


class Inspect(_Tagged, frozen=True, kw_only=True):
    """Inspect the container, by id or name."""

    reference: str


class Start(_Tagged, frozen=True, kw_only=True):
    """Start a container that has never run."""

    container_id: str
    #: the service's labels, if the start must wait while a container outside the swarm writes to the
    #: service's data; None to skip that check
    guarded_labels: Labels | None = None
    #: volume name → the version of a project's folder to merge into that volume before the start
    folders: Labels = {}
    #: the stamp that each of the task's volumes must have; see `Task.copies`.  A stamp is a file
    #: that identifies a volume's data, so that no task starts on an outdated copy
    copies: tuple[ExpectedCopy, ...] = ()
    #: the volumes with uploaded versions of folders (see `folders.store`) that the task must not
    #: read.  It mounts an empty directory in place of each
    hidden_stores: tuple[str, ...] = ()
    #: the task, if its container's /etc/hosts has to be written first (`wire.hosts_file`)
    hosts_of: Task | None = None


class PrepareHook(_Tagged, frozen=True, kw_only=True):
    """Create the exec for a hook, without starting it."""

    phase: Phase
    container_id: str
    hook: Hook


class RunHook(_Tagged, frozen=True, kw_only=True):
    """Inspect a hook's exec, and start it if it has not been started."""

    phase: Phase
    exec_id: str


class DrainConnections(_Tagged, frozen=True, kw_only=True):
    """Wait a limited time until no node sends the task new connections.  May be cancelled."""

    task: Task
    #: how many nanoseconds to wait afterwards for the open requests of routes
    request_limit: int = 0


class Signal(_Tagged, frozen=True, kw_only=True):
    """Ask the container's process to end."""

    container_id: str
    signal: str


class Kill(_Tagged, frozen=True, kw_only=True):
    """End the container's process."""

    container_id: str


class Remove(_Tagged, frozen=True, kw_only=True):
    """Remove the container by force, with its anonymous volumes."""

    container_id: str
    #: if set, only these of its anonymous volumes are removed
    volumes: tuple[str, ...] | None = None


Action = (
    Pull
    | AwaitNetworks
    | BringFiles
    | Create
    | Inspect
    | Start
    | PrepareHook
    | RunHook
    | DrainConnections
    | Signal
    | Kill
    | Remove
)
#: Actions that must not be repeated.  They wait until the task's state is saved.
Once = Create | Start | RunHook


class Pulled(_Tagged, frozen=True, kw_only=True):
    """The pull ended or continues in the background.  `Create` shows whether the image exists."""

    #: the registry's or the engine's error message
    error: str = ""
    #: whether the registry had not answered in time, so that the pull continues
    is_late: bool = False
    #: digest of the pulled image
    digest: str = ""
    #: id of a copy from another node, which has no name in the engine
    image_id: str = ""


class NetworksReady(_Tagged, frozen=True, kw_only=True):
    """The task's networks are set up on this node.  Holds the container's endpoints."""

    networks: TaskNetworks


class FilesReady(_Tagged, frozen=True, kw_only=True):
    """The task's secrets and configs are in this folder."""

    files_at: str


class Created(_Tagged, frozen=True, kw_only=True):
    """The container was created, with all its endpoints."""

    container_id: str
    #: `Create.local_image`, if that image no longer exists and the tag was used instead
    lost_image: str = ""
    #: the engine's warnings, such as that it has discarded a limit
    warnings: tuple[str, ...] = ()
    #: see `Container.has_hosts_file`
    has_hosts_file: bool = False


class Inspected(_Tagged, frozen=True, kw_only=True):
    """The result of an inspection; `container` is None if it does not exist."""

    container: Container | None


class HookPrepared(_Tagged, frozen=True, kw_only=True):
    """The hook's exec was created."""

    phase: Phase
    exec_id: str


class HookSeen(_Tagged, frozen=True, kw_only=True):
    """A hook's status.  With neither an exit code nor a problem, it is still running."""

    phase: Phase
    exit_code: int | None = None
    #: why the hook has no exit code
    problem: str = ""


class Done(_Tagged, frozen=True, kw_only=True):
    """A `Start`, `Signal`, `Kill`, `Remove` or `DrainConnections` has completed."""

    #: whether the stop signal may be sent at once after a drain.  That is so if the task has no
    #: clients and is the last of its service, so that `Rules.signal_delay` would only prolong an
    #: outage
    skips_signal_delay: bool = False


class Refused(_Tagged, frozen=True, kw_only=True):
    """The engine returned an error, or the request could not be built (status 400)."""

    status: int
    message: str


class Lost(_Tagged, frozen=True, kw_only=True):
    """No response: unreachable, timed out or cancelled.  The action may have taken effect."""

    message: str


class Blocked(_Tagged, frozen=True, kw_only=True):
    """The container was not started, because that could damage its data.

    Either a container outside the swarm writes to the data, or a volume's stamp shows that the
    volume is not the current copy of the data.
    """

    message: str
    #: the task's status message
    summary: str = WAITING_FOR_WRITER


Outcome = (
    Pulled
    | NetworksReady
    | FilesReady
    | Created
    | Inspected
    | HookPrepared
    | HookSeen
    | Done
    | Refused
    | Lost
    | Blocked
)
