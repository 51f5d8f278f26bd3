"""Defines the format of log entries, which is harder to change later than anything else.

An entry is an envelope with changes.  A change is a *resulting record* (put), a part of one (patch)
or a deletion.  It never calls logic, so all versions of the code apply it alike.  Fields are only
appended, and gated by the cluster's feature level (`dispatcher.control.roles`).  So the oldest
manager can read what a newer leader writes.  A member that meets an unknown level stops with an
error.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum

import msgspec

from swarmd.errors import WireError
from swarmd.model.cluster import Cluster
from swarmd.model.deployment.stack import Expiry, SavedPlan, StackObject, StackRevision
from swarmd.model.ids import RequestID, TaskID, Version
from swarmd.model.login import Login
from swarmd.model.network import Network
from swarmd.model.networking.standalone import StandaloneContainer
from swarmd.model.node import Node
from swarmd.model.payload import Config, Secret
from swarmd.model.reason import Reason
from swarmd.model.receiver import Receiver
from swarmd.model.routing.certificate import Certificate
from swarmd.model.service import Service, StoredSpec
from swarmd.model.storage.binding import Binding
from swarmd.model.storage.failover import Failover
from swarmd.model.storage.handover import Handover
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Operation
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.task import Task, TaskState, TaskStatus
from swarmd.ports import Timestamp
from swarmd.raft.keys import NO_KEY, NO_KEYS, Keys, parted, with_keys

#: The version of the envelope's layout.
FORMAT = 1
#: The feature level of the newest records and fields that this code understands.
FEATURE_LEVEL = 12
#: The maximum size of a msgpack array header.
ARRAY_HEAD_BYTES = 5
#: The maximum number of bytes that one secret's key adds to a command.
KEY_ROOM = 64


class Kind(StrEnum):
    """The kinds of stored objects, named as in Docker's errors."""

    CLUSTER = "swarm"
    NODE = "node"
    SERVICE = "service"
    SPEC = "spec"
    TASK = "task"
    NETWORK = "network"
    SECRET = "secret"  # noqa: S105  a word
    CONFIG = "config"
    CONTAINER = "container"
    STACK = "stack"
    STACK_OBJECT = "stack object"
    PLAN = "plan"
    EXPIRY = "expiry"
    HANDOVER = "handover"
    OPERATION = "operation"
    CERTIFICATE = "certificate"
    LOGIN = "login"
    RECEIVER = "receiver"
    LOSS = "loss"
    FAILOVER = "failover"
    MIRROR = "mirror"
    VOLUME = "volume"
    SLOT_VOLUMES = "slot volumes"
    BINDING = "binding"


class _Change(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag_field="change"):
    """One change.  Encoded as an array that begins with its tag.

    The kinds of change that the leader's control loop makes by itself have a `reason`, which the
    history shows.
    """


class PutCluster(_Change, frozen=True, kw_only=True, tag="c"):
    """Creates or replaces the cluster's record."""

    record: Cluster


class PutNode(_Change, frozen=True, kw_only=True, tag="n"):
    """Creates or replaces a node."""

    record: Node
    reason: Reason | None = None


class PutService(_Change, frozen=True, kw_only=True, tag="s"):
    """Creates or replaces a service."""

    record: Service
    reason: Reason | None = None


class PutSpec(_Change, frozen=True, kw_only=True, tag="p"):
    """A version of a service's spec, before the service that refers to it."""

    record: StoredSpec
    reason: Reason | None = None


class PutTask(_Change, frozen=True, kw_only=True, tag="t"):
    """Creates or replaces a task."""

    record: Task
    reason: Reason | None = None


class PutNetwork(_Change, frozen=True, kw_only=True, tag="w"):
    """Creates or replaces a network."""

    record: Network
    reason: Reason | None = None


class PutSecret(_Change, frozen=True, kw_only=True, tag="z"):
    """A revision of a secret."""

    record: Secret


class PutConfig(_Change, frozen=True, kw_only=True, tag="f"):
    """A revision of a config."""

    record: Config


class PutContainer(_Change, frozen=True, kw_only=True, tag="k"):
    """A standalone container."""

    record: StandaloneContainer


class PutStackRevision(_Change, frozen=True, kw_only=True, tag="sr"):
    """A revision of a stack."""

    record: StackRevision


class PutStackObject(_Change, frozen=True, kw_only=True, tag="so"):
    """An object version in a stack revision."""

    record: StackObject


class PutExpiry(_Change, frozen=True, kw_only=True, tag="ex"):
    """The TTL of a stack."""

    record: Expiry
    reason: Reason | None = None


class PutHandover(_Change, frozen=True, kw_only=True, tag="ho"):
    """A take-over or a hand-back."""

    record: Handover


class PutPlan(_Change, frozen=True, kw_only=True, tag="sp"):
    """A saved plan."""

    record: SavedPlan


class PutOperation(_Change, frozen=True, kw_only=True, tag="o"):
    """An operation on a slot's data."""

    record: Operation


class PutCertificate(_Change, frozen=True, kw_only=True, tag="r"):
    """A route's certificate."""

    record: Certificate
    #: with a reason, it is an event of this service
    service_id: str = ""
    reason: Reason | None = None


class PutLogin(_Change, frozen=True, kw_only=True, tag="l"):
    """A login at a registry."""

    record: Login
    #: with a reason, it is an event of the swarm
    reason: Reason | None = None


class PutReceiver(_Change, frozen=True, kw_only=True, tag="nr"):
    """A receiver of notifications."""

    record: Receiver
    #: with a reason, it is an event of the swarm
    reason: Reason | None = None


class PutLoss(_Change, frozen=True, kw_only=True, tag="lo"):
    """A slot's loss of its home."""

    record: Loss
    reason: Reason | None = None


class PutFailover(_Change, frozen=True, kw_only=True, tag="fo"):
    """The state of a slot's fail-over."""

    record: Failover
    reason: Reason | None = None


class PutMirror(_Change, frozen=True, kw_only=True, tag="mi"):
    """The state of a slot's mirror."""

    record: Mirror
    reason: Reason | None = None


class PutVolume(_Change, frozen=True, kw_only=True, tag="vo"):
    """A kept volume."""

    record: VolumeRecord
    reason: Reason | None = None


class PutSlotVolumes(_Change, frozen=True, kw_only=True, tag="sv"):
    """Where a slot has its local volumes."""

    record: SlotVolumes
    reason: Reason | None = None


class PutBinding(_Change, frozen=True, kw_only=True, tag="bi"):
    """How a service is bound to its data.  From `model.features.LEVEL_0_7` on."""

    record: Binding
    reason: Reason | None = None


class PatchTask(_Change, frozen=True, kw_only=True, tag="x"):
    """Updates a task's desired state or observed status, in about 100 bytes."""

    id: TaskID
    desired_state: TaskState | None = None
    status: TaskStatus | None = None
    reason: Reason | None = None


class Delete(_Change, frozen=True, kw_only=True, tag="d"):
    """Deletes an object.  The `id` of a spec is `service id/version`."""

    kind: Kind
    id: str
    reason: Reason | None = None


Put = (
    PutCluster
    | PutNode
    | PutService
    | PutSpec
    | PutTask
    | PutNetwork
    | PutSecret
    | PutConfig
    | PutContainer
    | PutStackRevision
    | PutStackObject
    | PutPlan
    | PutExpiry
    | PutHandover
    | PutOperation
    | PutCertificate
    | PutLogin
    | PutReceiver
    | PutLoss
    | PutFailover
    | PutMirror
    | PutVolume
    | PutSlotVolumes
    | PutBinding
)
Change = Put | PatchTask | Delete
#: Changes whose records are sealed with a key of their own.
_SEALED = (PutSecret, PutPlan, PutCertificate, PutLogin, PutReceiver)
Sealed = Secret | SavedPlan | Certificate | Login | Receiver


class Entry(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """One log entry, whose changes are applied atomically."""

    format: int = FORMAT
    #: the cluster's level when the entry was decided, even if the proposer supports a higher one
    feature_level: int
    #: cluster time at which the proposer decided it
    time: Timestamp
    #: node id of the leader that proposed it
    proposer: str
    #: on whose behalf: a node id, or how the client was authenticated
    principal: str = ""
    request_id: RequestID
    changes: tuple[Change, ...]


class SnapshotHead(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The first slice of a snapshot."""

    format: int = FORMAT
    #: the cluster's level, as in an entry
    feature_level: int
    index: Version
    time: Timestamp
    #: answered requests, oldest first
    results: tuple[tuple[RequestID, Version], ...]
    #: whether the slices of the history come next, before those of the records
    has_history: bool = False


def reason_of(change: Change) -> Reason | None:
    """Return why the leader decided on a change, or None if it was requested or reported."""
    return getattr(change, "reason", None)


def level_of(cluster: Cluster | None) -> int:
    """Return the feature level to write at: the cluster's, or this version's before one exists."""
    return FEATURE_LEVEL if cluster is None else cluster.feature_level


def count_time_resets(cluster: Cluster | None) -> int:
    """Return the number of times that cluster time was reset."""
    return len(cluster.time_resets) if cluster else 0


_encoder = msgspec.msgpack.Encoder()
_batch_decoder = msgspec.msgpack.Decoder(tuple[Entry, ...])
_slice_decoder = msgspec.msgpack.Decoder(tuple[Put, ...])
_head_decoder = msgspec.msgpack.Decoder(SnapshotHead)


def encode(entry: Entry) -> bytes:
    """Encode one entry without the keys of its secrets, to be `joined` with others."""
    if keys_of(entry.changes):
        entry = msgspec.structs.replace(entry, changes=_replace_keys(entry.changes, {}))
    return _encoder.encode(entry)


def joined(encoded: Sequence[bytes], keys: Keys = NO_KEYS) -> bytes:
    """Join encoded entries and their keys into one Raft command, to be applied together.

    The command is at most ARRAY_HEAD_BYTES longer than the entries, plus KEY_ROOM for each key.
    """
    return with_keys(keys, _encoder.encode([msgspec.Raw(entry) for entry in encoded]))


def decode(data: bytes) -> tuple[Entry, ...]:
    """Decode a batch.  Raises WireError if malformed, or of a newer format or feature level."""
    keys, body = parted(data)
    try:
        batch = _batch_decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise WireError(f"log entry: {error}") from error
    for entry in batch:
        _check_supported(entry.format, entry.feature_level, "the log")
    if not keys:
        return batch
    replace = msgspec.structs.replace
    return tuple(replace(entry, changes=_replace_keys(entry.changes, keys)) for entry in batch)


def encode_head(head: SnapshotHead) -> bytes:
    """Encode the first slice of a snapshot."""
    return _encoder.encode(head)


def decode_head(data: bytes) -> SnapshotHead:
    """Decode the first slice of a snapshot.  Raises WireError like `decode`."""
    try:
        head = _head_decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise WireError(f"snapshot: {error}") from error
    _check_supported(head.format, head.feature_level, "the snapshot")
    return head


def encode_slice(puts: tuple[Put, ...]) -> bytes:
    """Encode records as a snapshot slice, versions and times included."""
    keys = keys_of(puts)
    return with_keys(keys, _encoder.encode(_replace_keys(puts, {}) if keys else puts))


def decode_slice(data: bytes) -> tuple[Put, ...]:
    """Decode the records of a slice.  Raises WireError if it is malformed."""
    keys, body = parted(data)
    try:
        puts = _slice_decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise WireError(f"snapshot: {error}") from error
    return _replace_keys(puts, keys) if keys else puts


def keys_of(changes: Iterable[Change]) -> Keys:
    """Return the keys of sealed records, which Raft keeps apart to destroy later (`raft.keys`)."""
    return {
        change.record.id: change.record.key
        for change in changes
        if isinstance(change, _SEALED) and change.record.key
    }


def _replace_keys[C: Change](changes: tuple[C, ...], keys: Keys) -> tuple[C, ...]:
    """Return the changes with each sealed record's key taken from `keys`.

    A key that is missing there, as after its destruction, becomes empty.
    """
    return tuple(
        msgspec.structs.replace(change, record=_replace_key(change.record, keys))
        if isinstance(change, _SEALED)
        else change
        for change in changes
    )


def _replace_key(record: Sealed, keys: Keys) -> msgspec.Struct:
    key = keys.get(record.id, NO_KEY)
    return msgspec.structs.replace(record, key=b"" if key == NO_KEY else key)


def _check_supported(layout: int, level: int, source: str) -> None:
    """Raise WireError if the format or feature level is newer than this version knows."""
    if layout > FORMAT or level > FEATURE_LEVEL:
        raise WireError(
            f"{source} was written by a newer swarmd (format {layout}, feature level {level}; "
            f"this one knows {FORMAT} and {FEATURE_LEVEL}): upgrade this manager"
        )
