"""The exception tree.  The class tells the caller what to do next; `wire.errors` knows status codes.

    SwarmError
    ├── InvalidArgumentError      change the request
    │   ├── BadRequestError       it cannot even be read: refused at the edge
    │   └── UnclassifiedError     change the request; Docker gives it no class and answers 500
    │       └── UnknownCodeError  the same, from Docker's control API
    ├── NotFoundError             name another object
    ├── AmbiguousError            give more of the id
    ├── ConflictError             something else is in the way
    │   ├── OnlyOneError          there is one already (Docker's AlreadyExists)
    │   │   └── NameInUseError    choose another name
    │   └── SequenceError         read the object again, then retry
    ├── PreconditionError         change the cluster first (Docker's FailedPrecondition)
    ├── NotPermittedError         ask with another identity
    │   ├── NotAuthenticatedError ask with a valid token
    │   └── WrongKeyError         ask with another key
    ├── UnsupportedError          this version cannot do it (Docker's Unimplemented)
    ├── UnavailableError          try again later, or elsewhere
    │   ├── NoLeaderError         no manager leads at the moment
    │   ├── NoQuorumError         too few managers are online
    │   ├── NotManagerError       ask a manager
    │   └── OutcomeUnknownError   it may have happened: retry with the same request id
    ├── WireError                 the peer sent data that cannot be decoded
    ├── EngineError               the local Docker Engine refused; carries its status and message
    ├── ProgramError              rsync, restic or a command in a task failed; says what to do
    └── StateError                this daemon's own files or environment: mend them, then start again

An error keeps its details as attributes, and `str()` turns them into a message, in Docker's words
where Docker has them.  Programs decide by an error's class or `code`, never by its message.  An error
may also advise next steps, which `str()` appends to the message.  The class, the code and the steps
are all passed on to other nodes and to clients.
"""

from enum import StrEnum
from typing import Self

from swarmd.lib.advice import Advice, NextStep

#: The end of the message with which managers refuse a removed node.
WAS_REMOVED = "was removed from the swarm"


class ErrorCode(StrEnum):
    """What went wrong, for programs.  The values are part of the API, and docs/reference/api.md explains each."""

    # The codes of the classes below.
    UNKNOWN = "unknown"
    INVALID_ARGUMENT = "invalid-argument"
    NOT_FOUND = "not-found"
    AMBIGUOUS = "ambiguous"
    CONFLICT = "conflict"
    ALREADY_EXISTS = "already-exists"
    OUT_OF_SEQUENCE = "out-of-sequence"
    FAILED_PRECONDITION = "failed-precondition"
    NOT_PERMITTED = "not-permitted"
    NOT_AUTHENTICATED = "not-authenticated"
    UNSUPPORTED = "unsupported"
    UNAVAILABLE = "unavailable"
    NO_LEADER = "no-leader"
    NO_QUORUM = "no-quorum"
    NOT_MANAGER = "not-manager"
    LOCKED = "locked"
    OUTCOME_UNKNOWN = "outcome-unknown"
    ENGINE = "engine"

    # The codes of specific causes, on which a caller acts.
    ADDRESS_NEEDED = "address-needed"
    INVALID_JOIN_TOKEN = "invalid-join-token"  # noqa: S105 - no secret
    NODE_DEMOTED = "node-demoted"
    NODE_REMOVED = "node-removed"
    NOT_RUNNING = "not-running"
    PLAN_OUTDATED = "plan-outdated"
    QUORUM_AT_RISK = "quorum-at-risk"
    STACK_NOT_FOUND = "stack-not-found"
    TOO_LARGE = "too-large"
    TOO_OLD = "too-old"
    TUNNEL_NEEDED = "tunnel-needed"
    UNKNOWN_CALL = "unknown-call"
    UNREACHABLE = "unreachable"
    VOLUME_IN_USE = "volume-in-use"


class SwarmError(Exception):
    """Everything swarmd raises on purpose."""

    code: ErrorCode = ErrorCode.UNKNOWN
    _advice: Advice | None = None

    def with_code(self, code: ErrorCode) -> Self:
        """Give this error a more specific code than its class has, and return it."""
        self.code = code
        return self

    def with_steps(self, *steps: NextStep) -> Self:
        """Say what to do next, the safe step first, and return this error."""
        return self.with_advice(Advice(self.advice.cause, steps))

    def with_advice(self, advice: Advice) -> Self:
        """Replace this error's cause and steps, and return it."""
        self._advice = advice
        self.args = (str(advice),)
        return self

    @classmethod
    def from_advice(cls, advice: Advice) -> Self:
        """Return an error with this cause and these steps, of a class that takes a message."""
        return cls().with_advice(advice)

    @property
    def advice(self) -> Advice:
        """The message, split into a cause and steps.

        The steps of a wrapped error count if this error's message ends with the wrapped one's.
        """
        message = str(self)
        seen: list[BaseException] = []  # `raise error from error` makes a cycle
        error: BaseException | None = self
        while isinstance(error, SwarmError) and error not in seen:
            advice = error._advice  # noqa: SLF001 - of this class
            if advice and message.endswith(str(advice)):
                return Advice(message.removesuffix(str(advice)) + advice.cause, advice.steps)
            seen.append(error)
            error = error.__cause__
        return Advice(message)


class InvalidArgumentError(SwarmError):
    """The request itself is wrong; repeating it unchanged fails again."""

    code = ErrorCode.INVALID_ARGUMENT


class BadRequestError(InvalidArgumentError):
    """The request's query, headers or JSON cannot be parsed.  Raised before the control API runs."""


class UnclassifiedError(InvalidArgumentError):
    """An invalid request that Docker's HTTP layer answers with 500, which clients expect."""


class UnknownCodeError(UnclassifiedError):
    """An invalid request that Docker's control API answers with 500."""


class NotFoundError(SwarmError):
    """No object matches `reference`.  The message is Docker's: "service web not found"."""

    code = ErrorCode.NOT_FOUND

    def __init__(self, kind: str, reference: str, *, hint: str = "") -> None:
        super().__init__(f"{kind} {reference} not found" + (f": {hint}" if hint else ""))
        self.kind = kind
        self.reference = reference
        if kind == "stack":
            self.code = ErrorCode.STACK_NOT_FOUND


class AmbiguousError(SwarmError):
    """`reference` is a prefix of several ids, or the name of several objects."""

    code = ErrorCode.AMBIGUOUS

    def __init__(self, kind: str, reference: str, count: int, *, hint: str = "") -> None:
        message = f"{kind} {reference} is ambiguous ({count} matches found)"
        super().__init__(f"{message}: {hint}" if hint else message)
        self.kind = kind
        self.reference = reference
        self.count = count


class ConflictError(SwarmError):
    """The request conflicts with another object or another write."""

    code = ErrorCode.CONFLICT


class OnlyOneError(ConflictError):
    """Only one such object may exist, and it already does."""

    code = ErrorCode.ALREADY_EXISTS


class NameInUseError(OnlyOneError):
    """Another object of this kind has the name.  Names are compared in lower case."""

    def __init__(self, kind: str, name: str) -> None:
        # Docker's API adds this prefix for services only.
        prefix = "name conflicts with an existing object: " if kind == "service" else ""
        super().__init__(f"{prefix}{kind} {name} already exists")
        self.kind = kind
        self.name = name


class SequenceError(ConflictError):
    """The object's spec changed since the version that the client named."""

    code = ErrorCode.OUT_OF_SEQUENCE

    def __init__(self) -> None:
        super().__init__("update out of sequence")


class PreconditionError(SwarmError):
    """The request is valid, but the cluster's current state does not allow it."""

    code = ErrorCode.FAILED_PRECONDITION


class NotPermittedError(SwarmError):
    """The caller's identity does not allow it."""

    code = ErrorCode.NOT_PERMITTED

    #: The grants that would allow the request, one on each line. This is a string because only
    #: strings and numbers reach other nodes.
    missing_grants = ""


class NotAuthenticatedError(NotPermittedError):
    """The token is unknown, revoked or expired."""

    code = ErrorCode.NOT_AUTHENTICATED


class WrongKeyError(NotPermittedError):
    """The given key is not the one that decrypts the data."""


class UnsupportedError(SwarmError):
    """This version does not support the request, and refuses it instead of ignoring it."""

    code = ErrorCode.UNSUPPORTED


class UnavailableError(SwarmError):
    """The request cannot be served now, through no fault of its own."""

    code = ErrorCode.UNAVAILABLE


class PartlyDeliveredError(UnavailableError):
    """Some of a receiver's targets have accepted a message, and others have not."""


class NoLeaderError(UnavailableError):
    """The cluster has no leader.  The message is Docker's."""

    code = ErrorCode.NO_LEADER

    def __init__(self) -> None:
        super().__init__(
            "The swarm does not have a leader. It's possible that too few managers are online. "
            "Make sure more than half of the managers are online."
        )


class NoQuorumError(UnavailableError):
    """This manager is the leader, but reaches too few managers to commit."""

    code = ErrorCode.NO_QUORUM


class NotManagerError(UnavailableError):
    """This node has no cluster state to answer from."""

    code = ErrorCode.NOT_MANAGER


class LockedError(NotManagerError):
    """This manager cannot read its cluster state until it gets the unlock key."""

    code = ErrorCode.LOCKED


class OutcomeUnknownError(UnavailableError):
    """The write may have been applied, or still be.  A retry with the same request id is safe."""

    code = ErrorCode.OUTCOME_UNKNOWN


class WireError(SwarmError):
    """A frame, datagram or file that cannot be decoded."""


class EngineError(SwarmError):
    """The local Docker Engine refused a call.

    Attributes:
        status: the HTTP status, or 0 when the engine could not be reached.
    """

    code = ErrorCode.ENGINE

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message

    @classmethod
    def unreachable(cls, socket_path: str, cause: Exception) -> EngineError:
        """Return the error for an engine that cannot be reached.  `cause` is the system's error."""
        # Prefer the system's short reason to the long message that an HTTP client wraps it in.
        reason = (cause.strerror if isinstance(cause, OSError) else "") or str(cause)
        return cls(0, f"the engine at unix://{socket_path} cannot be reached: {reason}")

    @property
    def is_unreachable(self) -> bool:
        """True when there was no answer at all: nothing is known about the container."""
        return self.status == 0


class ProgramError(SwarmError):
    """A program that swarmd runs is missing or has failed."""


class PoolFullError(ProgramError):
    """A snapshot that was being received did not fit into the pool."""


class UnreadableSnapshotError(ProgramError):
    """A repository has a snapshot that cannot be read, so its list is incomplete."""


class DamagedRepositoryError(ProgramError):
    """A check has found that backups cannot be read back."""


class NotInBackupError(ProgramError):
    """A backup lacks a volume.  The directory that was to get it is gone."""


class StateError(SwarmError):
    """The daemon cannot start or go on: a file, port or privilege of this machine is at fault."""
