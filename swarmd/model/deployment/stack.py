"""Stacks: their revisions, the object versions in them, and saved plans.

A stack is the services, networks, secrets and configs that carry its name in a label.  A revision
stores only the objects that it changed.  The stack at revision N is the newest version of each
object up to N.
"""

from enum import StrEnum

from swarmd.model.base import Record
from swarmd.model.deployment.files import StackFile
from swarmd.model.ids import NodeID
from swarmd.model.network import NetworkSpec
from swarmd.model.payload import Config, Secret
from swarmd.model.service import StoredSpec
from swarmd.model.storage.saves import StackData
from swarmd.ports import Timestamp

#: The action of the revision that removes a stack at the end of its TTL.
EXPIRE = "expire"
#: The outcome of a revision whose services all came up.
CONVERGED = "converged"
#: The outcome of an atomic deployment that a later change overtook before it succeeded or failed.
SUPERSEDED = "superseded"


class AtomicState(StrEnum):
    """The progress of an atomic deployment."""

    #: the client has not reported yet that it has sent all changes
    SENDING = "sending"
    WATCHED = "watched"
    #: the deployment has failed, and the leader is about to roll it back
    FAILED = "failed"
    SUCCEEDED = "succeeded"
    UNDONE = "undone"
    #: the deployment has failed, and could not be rolled back
    STUCK = "stuck"
    #: the deployment has failed, but stays because a new image may have migrated data
    #: (`Atomic.is_guarded`)
    KEPT = "kept"

    @property
    def is_open(self) -> bool:
        """Whether the leader has yet to decide what becomes of the deployment."""
        return self in (AtomicState.SENDING, AtomicState.WATCHED, AtomicState.FAILED)


class Atomic(Record, frozen=True, kw_only=True):
    """The state of an atomic deployment, which the leader rolls back if it fails."""

    state: AtomicState
    #: the revision to return to; 0 if the stack is new
    to: int
    #: the time at which the deployment fails unless it has succeeded; 0 for no deadline
    deadline: Timestamp = 0
    failed_at: Timestamp = 0
    #: whether the rollback is skipped if a new image may have migrated data
    is_guarded: bool = False
    #: the names of the services that were rolled back although the deployment is KEPT
    undone: tuple[str, ...] = ()


class StackRevision(Record, frozen=True, kw_only=True):
    """One deployment of a stack, or a group of changes that were close in time."""

    stack: str
    number: int
    created_at: Timestamp
    changed_at: Timestamp
    principals: tuple[str, ...] = ()
    #: the id that all requests of one deployment share; empty if they were grouped by time
    deployment: str = ""
    #: the action that created the revision, such as "deploy" or "rollback to 4"
    action: str = ""
    files: tuple[StackFile, ...] = ()
    #: the outcome; empty while it can still be read from the stack's services
    outcome: str = ""
    #: ids of networks that a rollback removes as soon as their last task has stopped
    retired_networks: tuple[str, ...] = ()
    message: str = ""
    atomic: Atomic | None = None
    #: a `project.Source`, if the client has named one
    source: str = ""
    #: the warnings that the client got
    warnings: tuple[str, ...] = ()
    #: the saved data of the stack's volumes, for a rollback with data (`store.saves`)
    data: StackData | None = None

    @property
    def id(self) -> str:
        """The revision's id, `number/stack`."""
        return f"{self.number}/{self.stack}"

    @property
    def is_undecided(self) -> bool:
        """Whether the deployment is atomic, and its outcome was never decided.

        Either the leader still watches it, or it was superseded.
        """
        return self.atomic is not None and self.atomic.state.is_open


class StackObject(Record, frozen=True, kw_only=True):
    """A service, network, secret or config as one revision left it.

    A log entry has only the reference.  The store copies the content (`store.stacks`).
    """

    stack: str
    number: int
    #: service | network | secret | config
    kind: str
    name: str
    #: empty if the revision removed the object
    object_id: str = ""
    service: StoredSpec | None = None
    #: the names of the service's networks, in the order of its spec
    network_names: tuple[str, ...] = ()
    #: the service's credentials and their registry, as in `Service`
    registry_auth: str = ""
    registry: str = ""
    network: NetworkSpec | None = None
    #: the secret without its data and its key
    secret: Secret | None = None
    config: Config | None = None

    def __repr__(self) -> str:
        return f"StackObject({self.id})"

    @property
    def id(self) -> str:
        """The record's id, `number:kind:name/stack`."""
        return f"{self.number}:{self.kind}:{self.name}/{self.stack}"


class SavedPlan(Record, frozen=True, kw_only=True):
    """A deployment that was planned and can be applied later.  It is encrypted like a secret."""

    id: str
    stack: str
    expires_at: Timestamp
    sealed: bytes
    key: bytes = b""

    def __repr__(self) -> str:
        return f"SavedPlan({self.id}, {self.stack})"


class Expiry(Record, frozen=True, kw_only=True):
    """The TTL of a stack that was created with one."""

    #: the stack's name
    id: str
    #: the TTL in nanoseconds
    ttl: int = 0
    #: the nanoseconds that were left at `counted_at`
    remaining: int = 0
    counted_at: Timestamp = 0
    #: `Cluster.begun_at` when the TTL was last given
    epoch: int = 0
    #: the nodes that were seen without any volume of the stack
    clean_nodes: tuple[NodeID, ...] = ()
    #: the stack's volumes that another stack has mounted, or that it declares as external; a name
    #: may end with `*`
    shared: tuple[str, ...] = ()
    #: whether the stack could write to a host's path, or to a volume that lacks the stack's name
    has_outside_data: bool = False
    #: when the stack first got its TTL; 0 if that is not known
    created_at: Timestamp = 0

    @property
    def has_expired(self) -> bool:
        """Whether the TTL is over: the services are gone, and the leader deletes the rest."""
        return self.ttl > 0 and self.remaining == 0


def stack_in(record_id: str) -> str:
    """Return the stack's name from the id of a revision or of an object version."""
    return record_id.partition("/")[2]
