"""Nodes: the operator's spec, the node's own description, and its observed status."""

import base64
from enum import StrEnum

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.cluster import Cluster
from swarmd.model.features import FIRST_LEVEL
from swarmd.model.ids import NetworkID, NodeID, TaskID
from swarmd.model.meta import Meta
from swarmd.model.settings import WITNESS
from swarmd.model.spec import GenericResource, Platform
from swarmd.model.storage.homes import NO_CHANGES, HomeChanges
from swarmd.ports import CertificateFacts, Timestamp


class Role(StrEnum):
    """A node's part in the cluster."""

    MANAGER = "manager"
    WORKER = "worker"


class Availability(StrEnum):
    """What an operator lets a node run."""

    ACTIVE = "active"
    PAUSE = "pause"
    DRAIN = "drain"


def limit_availability(cluster: Cluster, wanted: Availability) -> Availability:
    """The availability of a new node.  None takes tasks while the swarm is arriving."""
    return Availability.PAUSE if cluster.is_arriving and wanted is Availability.ACTIVE else wanted


class NodeState(StrEnum):
    """What the leader sees of a node's session."""

    UNKNOWN = "unknown"
    DOWN = "down"
    READY = "ready"
    DISCONNECTED = "disconnected"


class NodeSpec(Record, frozen=True, kw_only=True):
    """What an operator wants of a node."""

    name: str = ""
    labels: Labels
    role: Role
    availability: Availability


class Resources(Record, frozen=True, kw_only=True):
    """A node's CPUs, memory and generic resources."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: tuple[GenericResource, ...] = ()


class Plugin(Record, frozen=True, kw_only=True):
    """A plugin of the engine; `type` is Volume | Network | Log | Authorization."""

    type: str
    name: str


class EngineDescription(Record, frozen=True, kw_only=True):
    """The engine of a node."""

    engine_version: str = ""
    labels: Labels = NO_LABELS
    plugins: tuple[Plugin, ...] = ()


class TLSInfo(Record, frozen=True, kw_only=True):
    """Which root a node trusts, and who issued its certificate (base64 of DER)."""

    trust_root: str = ""
    cert_issuer_subject: str = ""
    cert_issuer_public_key: str = ""

    @classmethod
    def of(cls, trust_root: str, issuer: CertificateFacts) -> "TLSInfo":
        """Build the info from the trusted root and the details of the issuer."""
        return cls(
            trust_root=trust_root,
            cert_issuer_subject=base64.b64encode(issuer.issuer_subject).decode(),
            cert_issuer_public_key=base64.b64encode(issuer.issuer_public_key).decode(),
        )


#: Of a host's other addresses, so many are told.  Every node has those of all nodes in its rules.
MOST_OTHER_ADDRESSES = 32


class PoolState(StrEnum):
    """Whether a node can hold mirrored data."""

    NONE = ""
    READY = "ready"
    FULL = "full"
    #: it is not mounted, or lacks its programs
    UNUSABLE = "unusable"


class NodeDescription(Record, frozen=True, kw_only=True):
    """What a node says of itself; refreshed every 20 s."""

    hostname: str = ""
    platform: Platform = Platform()
    resources: Resources = Resources()
    engine: EngineDescription = EngineDescription()
    tls_info: TLSInfo | None = None
    #: address for VXLAN between nodes; empty = the node's address
    data_path_address: str = ""
    #: ranges that the host uses, "10.0.0.0/16": those of its interfaces, which no swarm network may
    #: overlap, and those of its routes and name servers
    subnets: tuple[str, ...] = ()
    #: what its swarmd can do for a task; the first version reports none
    feature_level: int = FIRST_LEVEL
    #: public WireGuard key and port; empty = it cannot encrypt
    tunnel_key: str = ""
    tunnel_port: int = 0
    #: TCP port that it advertises to other nodes; 0 = an older swarmd, which does not tell
    port: int = 0
    #: the values of its daemon's `--allow`; see `grants`
    grants: tuple[str, ...] = ()
    #: the host's addresses but the advertised one: of a second card, or floating ones
    other_addresses: tuple[str, ...] = ()
    #: only shown, so no level gates it; empty = the node, or a manager that stored it, is older
    swarmd_version: str = ""
    #: what the host remembers; the leader stores only what the node's record lacks
    homes: HomeChanges = NO_CHANGES
    #: of the leases that it enforces in the kernel; from `FAILOVER_LEVEL` on
    fence_ids: tuple[str, ...] = ()
    #: from `MIRROR_LEVEL` on
    pool: PoolState = PoolState.NONE
    #: 0, or the nanoseconds that it took to find that the pool takes no writes; from `RENEWALS_LEVEL` on
    pool_failure: int = 0
    #: a new image may not fit, so updates pull first; from `DISK_LEVEL` on
    is_disk_filling: bool = False
    #: systemd holds swarmd's socket, so a task can keep it; from `DOCKER_SOCKET_LEVEL` on
    holds_socket: bool = False
    #: swarmd answers on Docker's socket for the whole host; from the same level on
    is_front: bool = False


class NodeStatus(Record, frozen=True, kw_only=True):
    """A node's status as the leader observes it."""

    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    #: IP address, without a port
    addr: str = ""
    #: cluster time since which the node is in `state`
    since: Timestamp = 0
    #: False while the node's engine does not answer; such a node gets no new tasks
    engine_reachable: bool = True
    #: the node announced that it left the swarm for good
    has_left: bool = False
    #: it is DOWN, but its host has answered ever since; from `SPARED_LEVEL` on
    is_host_up: bool = False
    #: its leases run from this time, if that is after `since`; from `RENEWALS_LEVEL` on
    renewed_at: Timestamp = 0
    #: since when its engine has been away without a break, or 0; from `SLOT_VOLUMES_LEVEL` on
    engine_lost_at: Timestamp = 0

    @property
    def leased_at(self) -> Timestamp:
        """Of a node that is down: the latest time from which its leases may run."""
        return max(self.since, self.renewed_at)


class Member(Record, frozen=True, kw_only=True):
    """A manager's place among the Raft members."""

    raft_id: str
    #: "ip:port" of its port for managers and agents
    address: str
    #: not yet a voter: catching up
    is_learner: bool = False
    #: the newest records and fields that its swarmd understands
    feature_level: int = 1


class NodeAddress(Record, frozen=True, kw_only=True):
    """A node's own address in one network: bridge, gateway, resolver."""

    network_id: NetworkID
    address: str


class Node(Record, frozen=True, kw_only=True, weakref=True):
    """One node."""

    id: NodeID
    meta: Meta = Meta()
    spec: NodeSpec
    description: NodeDescription | None = None
    status: NodeStatus = NodeStatus()
    #: the role that its certificate has; `spec.role` is the wanted one
    role: Role = Role.WORKER
    member: Member | None = None
    addresses: tuple[NodeAddress, ...] = ()
    #: of its newest certificate
    certificate_serial: str = ""
    #: when the last of its certificates expires
    certificate_expires_at: Timestamp = 0
    #: pending tasks that it holds room for during a preemption; from `PLACEMENT_LEVEL` on
    nominees: tuple[TaskID, ...] = ()
    #: of its homes, former ones too; from `HOME_CHANGES_LEVEL` on
    home_changes: HomeChanges = NO_CHANGES
    #: it may renew an expired certificate once, until this cluster time; from `READMISSION_LEVEL` on
    readmitted_until: Timestamp = 0
    #: the slots whose home it is, by `home_label`.  Each has a text: with another, a user chooses anew.
    #: No level gates this field and the next: if an older manager drops them, the labels bring them back
    homes: Labels = NO_LABELS
    #: the volumes of which its copy is marked as old, by name, each with its label's text
    old_copies: Labels = NO_LABELS

    @property
    def hostname(self) -> str:
        """The node's hostname; empty until it has described itself."""
        return self.description.hostname if self.description else ""

    @property
    def feature_level(self) -> int:
        """The feature level that the node's swarmd supports for tasks."""
        return self.description.feature_level if self.description else FIRST_LEVEL

    @property
    def pool(self) -> PoolState:
        """Whether it can hold mirrored data."""
        return self.description.pool if self.description else PoolState.NONE

    @property
    def grants(self) -> tuple[str, ...]:
        """The host access that the node's administrator allows."""
        return self.description.grants if self.description else ()

    @property
    def is_ready(self) -> bool:
        """Whether the node may get new tasks: READY, active, engine reachable."""
        return (
            self.status.state is NodeState.READY
            and self.spec.availability is Availability.ACTIVE
            and self.status.engine_reachable
        )

    @property
    def is_invalid(self) -> bool:
        """Whether the node is down or draining, so its tasks must move (swarmkit's InvalidNode)."""
        return self.status.state is NodeState.DOWN or self.spec.availability is Availability.DRAIN

    @property
    def is_voter(self) -> bool:
        """Whether it counts for the quorum.  A promoted node does once it has caught up."""
        return self.member is not None and not self.member.is_learner

    @property
    def is_witness(self) -> bool:
        """Whether it is there only to vote.  Its drain keeps tasks off, also under an older leader."""
        is_drained = self.spec.availability is Availability.DRAIN
        return is_drained and self.spec.labels.get(WITNESS) == "yes"

    @property
    def may_serve(self) -> bool:
        """Whether its containers may get traffic: it is not down, or its host still answers."""
        return self.status.state is not NodeState.DOWN or self.status.is_host_up

    def host_subnets(self) -> tuple[str, ...]:
        """The host's own addresses and the subnets it reaches; cluster networks must avoid them."""
        return (*(self.description.subnets if self.description else ()), *self.host_addresses())

    def host_addresses(self) -> tuple[str, ...]:
        """The addresses at which other nodes reach the host."""
        data_path = self.description.data_path_address if self.description else ""
        return tuple(filter(None, (self.status.addr, data_path)))

    def address_in(self, network_id: NetworkID) -> str | None:
        """Its own address in a network, if it takes part."""
        return next((a.address for a in self.addresses if a.network_id == network_id), None)
