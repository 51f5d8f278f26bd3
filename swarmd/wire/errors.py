"""Maps errors to the status codes and messages of Docker's API.

It also holds the messages with which a node rejects requests.

dockerd's HTTP API calls swarmkit over gRPC, and passes swarmkit's errors on as
"rpc error: code = <Name> desc = <text>".  dockerd's own errors have no prefix.  Clients compare
these texts, so the prefix is part of the answer.  `_TABLE` has a row for each class of
`swarmd.errors`.  A subclass without a row uses the row of its parent.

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
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.node_steps import (
    advise_continuing_alone,
    advise_demoting,
    advise_joining,
    advise_leaving,
)

_ON_A_MANAGER = ", on a manager"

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
#: The beginning of the error of a node whose certificate has expired.
HAS_EXPIRED = "Swarm certificates have expired"
_FORCED_LEAVE = advise_leaving("use this host again", force=True)
REMOVED_ADVICE = Advice(
    "This node was removed from the swarm, which goes on without it",
    (chain_steps(_FORCED_LEAVE, advise_joining("this host", _ON_A_MANAGER)),),
)
#: The error of a removed node in `docker info`.  Clients of other versions compare it, so no word of
#: it may change.
IS_REMOVED = f'{REMOVED_ADVICE.cause}. To use it again, run "{_FORCED_LEAVE.command}", then join.'
_SWARM_MODE_STEPS = (
    NextStep(
        "move that swarm to swarmd with its services, secrets and data, naming all its hosts",
        ("swarmd", "node", "add", "--take-over", "USER@HOST..."),
    ),
    chain_steps(
        NextStep(
            "save the services of that swarm, if only this engine is to leave it",
            ("swarmd", "import", "--swarm"),
            host="ITS_MANAGER",
        ),
        NextStep("demote this node, if it is a manager", ("docker", "node", "demote", "NODE")),
        NextStep(
            "leave, on the engine's own socket",
            ("docker", "swarm", "leave"),
            "its tasks start on other nodes, without their volumes",
            loses_data=True,
        ),
    ),
    NextStep(
        "leave as the last manager, once the services are saved",
        ("docker", "swarm", "leave", "--force"),
        "it erases that swarm and its secrets",
        loses_data=True,
    ),
)
#: How to take an engine out of Docker's own swarm.
LEAVE_SWARM_MODE = str(Advice("", _SWARM_MODE_STEPS))
#: A warning in `docker info`.
NO_LEADER_WARNING = (
    "WARNING: This manager has no contact with a leader. Make sure more than half of the managers "
    'are online, and run "swarmd doctor".'
)
#: Why a recovery is refused.
NOT_LOST_ADVICE = Advice(
    "this swarm is not lost: more than half of its managers answer one another",
    (advise_demoting("NODE", "continue with fewer managers"),),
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


def explain_expiry(reference: str, *, is_manager: bool) -> Advice:
    """Return the advice for a node whose certificate has expired.

    `reference` names the node in a command.  The steps are printed after `HAS_EXPIRED`, so "them"
    in the first step means the certificates.
    """
    readmission = NextStep(
        f"replace them{_ON_A_MANAGER}",
        ("swarmd", "node", "readmit", reference),
        needs_administrator=True,
    )
    if not is_manager:
        leave = advise_leaving("let this node leave, only if that does not help")
        join = advise_joining("this host", _ON_A_MANAGER)
        return Advice(HAS_EXPIRED, (readmission, chain_steps(leave, join)))
    # A manager that left at once might delete the last copy of the swarm's state.
    rejoining = chain_steps(
        advise_demoting(reference, "demote this node on another manager, if that does not help"),
        advise_leaving("let this node leave, only if the demotion has succeeded", force=True),
        advise_joining("this host", _ON_A_MANAGER, role="manager"),
    )
    recovery = chain_steps(
        NextStep("check the clock, if no manager has a leader"),
        advise_continuing_alone("continue with the manager that ran last"),
    )
    return Advice(HAS_EXPIRED, (readmission, rejoining, recovery))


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
