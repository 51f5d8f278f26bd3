"""The cluster's one record, named "default", with its settings, root of trust and keys.

*Cluster time* is the managers' common clock, which can be corrected.  *Logical time* follows it,
but never goes back (`time_reset`).
"""

from collections.abc import Mapping

import msgspec

from swarmd.defaults import VXLAN_PORT
from swarmd.lib.redact import redacted
from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.ids import ClusterID, NodeID
from swarmd.model.meta import Meta
from swarmd.model.networking.encryption import Encryption
from swarmd.model.spec import SECOND, Driver
from swarmd.model.time_reset import TimeReset
from swarmd.model.user import Token, User
from swarmd.ports import Timestamp

CFSSL = "cfssl"
HOUR = 3600 * SECOND
#: How long nodes accept a gossip key.
GOSSIP_KEY_LIFE: Timestamp = 36 * HOUR
#: The length of the first phase after a recovery or restore.  During it, the former managers and
#: the silent nodes count as lost.
BEGINNING: Timestamp = 600 * SECOND
#: Where networks get their subnets, unless `swarm init` names others.
DEFAULT_ADDR_POOL = ("10.0.0.0/8",)


class Orchestration(Record, frozen=True, kw_only=True):
    """How many tasks of a slot are kept, including the live one.  A negative limit keeps all."""

    task_history_retention_limit: int = 5


class RaftSettings(Record, frozen=True, kw_only=True):
    """Docker's Raft settings.  A tick is a second in Docker, and a heartbeat interval here."""

    snapshot_interval: int = 10_000
    keep_old_snapshots: int = 0
    log_entries_for_slow_followers: int = 500
    election_tick: int = 10
    heartbeat_tick: int = 1


class DispatcherSettings(Record, frozen=True, kw_only=True):
    """Period of the agents' heartbeats."""

    heartbeat_period: int = 5 * SECOND


class ExternalCA(Record, frozen=True, kw_only=True):
    """An external CA, which signs node certificates with a root key that the swarm lacks."""

    protocol: str
    url: str
    options: Labels = NO_LABELS
    #: the root certificate in PEM; empty for the current root
    ca_cert: str


class CAConfig(Record, frozen=True, kw_only=True):
    """CA settings, such as certificate lifetime; `force_rotate` counts requests for a new root."""

    node_cert_expiry: int = 2160 * HOUR
    external_cas: tuple[ExternalCA, ...] = ()
    force_rotate: int = 0


class EncryptionConfig(Record, frozen=True, kw_only=True):
    """Whether managers need a key to start."""

    auto_lock_managers: bool = False


class TaskDefaults(Record, frozen=True, kw_only=True):
    """Defaults for tasks whose spec leaves a setting out."""

    log_driver: Driver | None = None


class ClusterSpec(Record, frozen=True, kw_only=True):
    """The operator's settings."""

    name: str
    labels: Labels
    orchestration: Orchestration = Orchestration()
    raft: RaftSettings = RaftSettings()
    dispatcher: DispatcherSettings = DispatcherSettings()
    ca_config: CAConfig = CAConfig()
    task_defaults: TaskDefaults = TaskDefaults()
    encryption_config: EncryptionConfig = EncryptionConfig()


class JoinSecrets(Record, frozen=True, kw_only=True):
    """The secret halves of the join tokens."""

    worker: str
    manager: str

    def __repr__(self) -> str:
        return redacted(self, "worker", "manager")


class Lock(Record, frozen=True, kw_only=True):
    """The key that encrypts the keys on managers' disks; if empty, they are unencrypted."""

    key: bytes = b""
    #: counts the key's changes, so that a lagging manager cannot mistake an old key for the newest
    number: int = 0

    def __repr__(self) -> str:
        return redacted(self, "key")


class Removed(Record, frozen=True, kw_only=True):
    """A removed node; its certificates are refused until they expire."""

    node_id: NodeID
    until: Timestamp


class Demoted(Record, frozen=True, kw_only=True):
    """A manager that became a worker; its earlier certificates no longer grant the manager role."""

    node_id: NodeID
    #: certificates issued up to this logical time count as a worker's
    at: Timestamp
    #: when the last of those certificates expires
    until: Timestamp


class RootRotation(Record, frozen=True, kw_only=True):
    """The next root during a rotation; it already signs new certificates."""

    certificate: str
    key: str
    #: the same name and key, signed by the present root
    cross_signed: str

    def __repr__(self) -> str:
        return redacted(self, "key")


class Quota(Record, frozen=True, kw_only=True):
    """The resources that all tasks of a stack may use together.  0 means no limit or default."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    tasks: int = 0
    #: the limits of one task, for a service that sets none
    default_nano_cpus: int = 0
    default_memory_bytes: int = 0


class RouteCA(Record, frozen=True, kw_only=True):
    """The CA that signs routes' certificates.  Nodes do not trust it; clients trust no other."""

    certificate: str
    key: str

    def __repr__(self) -> str:
        return redacted(self, "key")


class RepositoryFailures(Record, frozen=True, kw_only=True):
    """The repositories of backups that the leader cannot open."""

    #: identifies the location and the secret that the leader tried; `problems` no longer apply once
    #: either of them changes
    access: str
    #: service → the error; the backup of the swarm's state has the empty name
    problems: Mapping[str, str]


class Cluster(Record, frozen=True, kw_only=True):
    """The one cluster record."""

    id: ClusterID
    meta: Meta = Meta()
    spec: ClusterSpec
    root_certificate: str
    root_key: str
    join_secrets: JoinSecrets
    #: newest first; the second is the one in use while the newest spreads
    gossip_keys: tuple[bytes, ...] = ()
    default_addr_pool: tuple[str, ...] = DEFAULT_ADDR_POOL
    subnet_size: int = 24
    data_path_port: int = VXLAN_PORT
    removed: tuple[Removed, ...] = ()
    #: the level that every manager understands; it enables new fields and tags, and never falls
    feature_level: int = 1
    #: when the last rotation of the gossip keys was due; 0 stands for the cluster's founding
    gossip_keys_since: Timestamp = 0
    #: includes removed managers, since a manager is demoted before it is removed
    demoted: tuple[Demoted, ...] = ()
    #: the logical time of the last recovery or restore, or 0.  Each of these events begins an
    #: *epoch*, which this time identifies.  If two epochs conflict, the later one wins
    begun_at: Timestamp = 0
    lock: Lock = Lock()
    #: None unless the root is being rotated
    rotation: RootRotation | None = None
    #: sorted by name
    users: tuple[User, ...] = ()
    #: by pattern or stack, which need not exist
    quotas: Mapping[str, Quota] = {}
    #: sorted by name
    tokens: tuple[Token, ...] = ()
    #: None before the first route
    route_ca: RouteCA | None = None
    #: whether the logs of containers are rotated by default; fixed when the swarm is founded
    rotates_logs: bool = False
    #: oldest first
    time_resets: tuple[TimeReset, ...] = ()
    #: the earlier values of `begun_at`, oldest first
    former_epochs: tuple[Timestamp, ...] = ()
    #: when this swarm last made a backup that does not name its writer; set only if there are
    #: `former_epochs`
    unmarked_at: Timestamp = 0
    #: whether a take-over founded the cluster and is still adding the objects of Docker's swarm; no
    #: task has run yet
    is_arriving: bool = False
    #: node id → the digest of the request that used the node's invitation, while `is_arriving`
    used_invitations: Mapping[NodeID, str] = {}
    repository_failures: RepositoryFailures | None = None
    #: the pairs of nodes that have all switched to their tunnels; from `model.features.LEVEL_0_7` on
    enforced_encryption: Encryption = Encryption.NONE

    def __repr__(self) -> str:
        return redacted(self, "root_key", "gossip_keys")

    def with_expired_gossip_keys(self, now: Timestamp) -> Cluster:
        """Return a copy whose gossip keys are so overdue that the leader replaces all of them."""
        return msgspec.structs.replace(self, gossip_keys_since=now - GOSSIP_KEY_LIFE)

    @property
    def restored_at(self) -> Timestamp:
        """The cluster time of the last recovery or restore (`begun_at`)."""
        return from_logical_time(self, self.begun_at)

    @property
    def signing_root(self) -> tuple[str, str]:
        """The certificate and the key of the root that signs new certificates."""
        if self.rotation is not None:
            return self.rotation.certificate, self.rotation.key
        return self.root_certificate, self.root_key

    @property
    def chain(self) -> str:
        """The cross-signed PEM linking new certificates to the current root; only in a rotation."""
        return self.rotation.cross_signed if self.rotation is not None else ""

    @property
    def trusted(self) -> str:
        """PEM of the roots that nodes trust; the one that signs comes first."""
        next_root = self.rotation.certificate if self.rotation is not None else ""
        return next_root + self.root_certificate


def to_logical_time(cluster: Cluster | None, time: Timestamp) -> Timestamp:
    """Convert cluster time to the time that never goes back (`time_reset`)."""
    if cluster:
        for reset in reversed(cluster.time_resets):
            time = reset.to_logical(time)
    return time


def from_logical_time(cluster: Cluster | None, time: Timestamp) -> Timestamp:
    """Convert logical time to cluster time.  This is the inverse of `to_logical_time`."""
    if cluster:
        for reset in cluster.time_resets:
            time = reset.from_logical(time)
    return time
