"""Maps errors to the status codes and messages of Docker's API.

Docker's front end calls a control API over gRPC and passes its refusals on as
"rpc error: code = <Name> desc = <text>"; what the front end itself refuses is plain.  Clients
compare these texts, so the prefix is part of the answer.  The table has a row for each class of
`errors.py`; a subclass without a row of its own takes its parent's.
Source: moby api/server/httpstatus/status.go, errdefs; swarmkit manager/controlapi.
"""

from swarmd.errors import (
    AmbiguousError,
    BadRequestError,
    ConflictError,
    EngineError,
    InvalidArgumentError,
    NoLeaderError,
    NotAuthenticatedError,
    NotFoundError,
    NotPermittedError,
    OnlyOneError,
    PreconditionError,
    SequenceError,
    SwarmError,
    UnavailableError,
    UnclassifiedError,
    UnknownCodeError,
    UnsupportedError,
    WireError,
    WrongKeyError,
)

#: Why a node cannot create or join a swarm.
IN_SWARM = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join '
    "another one."
)
#: Why a node cannot answer for the cluster: the texts of NotManagerError.
NOT_IN_SWARM = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect '
    "this node to swarm and try again."
)
IS_WORKER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. "
    "Please run this command on a manager node or promote the current node to a manager."
)
IS_STARTING = (
    "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the "
    "cluster."
)
IS_LOCKED = (
    "Swarm is encrypted and needs to be unlocked before it can be used. Please use "
    '"docker swarm unlock" to unlock it.'
)
HAS_EXPIRED = (
    'Swarm certificates have expired. To replace them, run "swarmd node readmit NODE" for this node '
    "on a manager. Only if that does not help, leave the swarm and join again."
)
#: Docker's advice alone would delete the last copy of the swarm's state.
MANAGER_HAS_EXPIRED = (
    f"{HAS_EXPIRED} Leaving deletes this copy of the swarm, so first run "
    '"swarmd node demote NODE" for this node on another manager. Only if that succeeds, run '
    '"swarmd swarm leave --force" here. If no manager has a leader, check the clock, then run '
    '"swarmd recover" on the manager that ran last.'
)
IS_REMOVED = (
    "This node was removed from the swarm, which goes on without it. To use it again, run "
    '"swarmd swarm leave --force", then join.'
)
#: How to take an engine out of Docker's own swarm.  The way that loses nothing comes first.
LEAVE_SWARM_MODE = (
    "To move that swarm to swarmd with its services, secrets and data, name all its hosts in "
    "`swarmd node add --take-over USER@HOST...`. To take only this engine out instead, "
    "first save the services with `swarmd import --swarm` on a manager of that swarm. Demote this "
    "node if it is a manager, then run `docker swarm leave` on the engine's own socket. The last "
    "manager needs `docker swarm leave --force`, which erases that swarm and its secrets"
)
#: A warning in `docker info`.
NO_LEADER_WARNING = (
    "WARNING: This manager has no contact with a leader. Make sure more than half of the managers "
    'are online, and run "swarmd doctor".'
)
#: Why a recovery is refused.
NOT_LOST = (
    "this swarm is not lost: more than half of its managers answer one another. To continue with "
    'fewer managers use "swarmd node demote NODE"'
)

#: Maps a class to its HTTP status and the gRPC code that the message names. With an empty code, the
#: message has no prefix.
_TABLE: dict[type[SwarmError], tuple[int, str]] = {
    InvalidArgumentError: (400, "InvalidArgument"),
    BadRequestError: (400, ""),
    UnclassifiedError: (500, ""),
    UnknownCodeError: (500, "Unknown"),
    NotFoundError: (404, ""),
    AmbiguousError: (400, ""),
    ConflictError: (409, ""),
    OnlyOneError: (409, "AlreadyExists"),
    # Swarmkit's store error has no code of its own, so it arrives as Unknown, which is 500.
    SequenceError: (500, "Unknown"),
    PreconditionError: (400, "FailedPrecondition"),
    NotPermittedError: (403, ""),
    NotAuthenticatedError: (401, ""),
    WrongKeyError: (401, ""),
    UnsupportedError: (501, "Unimplemented"),
    UnavailableError: (503, ""),
    NoLeaderError: (500, "Unknown"),
    WireError: (500, ""),
    SwarmError: (500, ""),
}


def status_of(error: SwarmError) -> int:
    """Return the error's HTTP status.  Engine errors keep theirs, or get 503 without an answer."""
    if isinstance(error, EngineError):
        return error.status or 503
    return _find_row(error)[0]


def message_of(error: SwarmError) -> str:
    """Return the sentence for `{"message": ...}`."""
    code = "" if isinstance(error, EngineError) else _find_row(error)[1]
    return f"rpc error: code = {code} desc = {error}" if code else str(error)


def _find_row(error: SwarmError) -> tuple[int, str]:
    """Return the table's row for the error's nearest class that has one."""
    return next(_TABLE[kind] for kind in type(error).__mro__ if kind in _TABLE)
