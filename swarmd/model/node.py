"""Nodes: the operator's spec, the node's own description, and its observed status.

A *slot* is one replica of a service, and its *home* is the node that has its data.  A slot's
*lease* is how long it may run there without contact to the leader.  A node's *pool* is its btrfs
file system for mirrored volumes.
"""

import base64
from enum import StrEnum

from swarmd.model.base import NO_LABELS, Labels, Record
from swarmd.model.cluster import Cluster
from swarmd.model.features import FIRST_LEVEL
from swarmd.model.ids import NetworkID, NodeID, TaskID
from swarmd.model.meta import Meta
from swarmd.model.networking.encryption import Encryption
from swarmd.model.settings import WITNESS
from swarmd.model.spec import GenericResource, Platform
from swarmd.model.storage.homes import NO_CHANGES, HomeChanges
from swarmd.ports import CertificateFacts, Timestamp


class Role(StrEnum):
    """A node's part in the cluster."""

    MANAGER = "manager"
    WORKER = "worker"


class Availability(StrEnum):
    """Whether the operator allows a node to run tasks, and to get new ones."""

    ACTIVE = "active"
    PAUSE = "pause"
    DRAIN = "drain"


def limit_availability(cluster: Cluster, wanted: Availability) -> Availability:
    """Return the availability of a new node.

    No node takes tasks while the objects of a Docker swarm are still being taken over.
    """
    return Availability.PAUSE if cluster.is_arriving and wanted is Availability.ACTIVE else wanted


class NodeState(StrEnum):
    """The state of a node's session, as the leader sees it."""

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
    def of(cls, trust_root: str, issuer: CertificateFacts) -> TLSInfo:
        """Build the info from the trusted root and the details of the issuer."""
        return cls(
            trust_root=trust_root,
            cert_issuer_subject=base64.b64encode(issuer.issuer_subject).decode(),
            cert_issuer_public_key=base64.b64encode(issuer.issuer_public_key).decode(),
        )


#: The most `other_addresses` that a host reports.  They are limited because the firewall rules of
#: every node list the addresses of all nodes.
MOST_OTHER_ADDRESSES = 32


class PoolState(StrEnum):
    """Whether a node can hold mirrored data."""

    NONE = ""
    READY = "ready"
    FULL = "full"
    #: the pool is not mounted, or the programs that it needs are missing
    UNUSABLE = "unusable"


#: So many names of the longest kind fit into a description.
MAX_REMOTE_VOLUMES = 500


class EncryptionSwitch(Record, frozen=True, kw_only=True):
    """How far a node is with switching its pairs to the tunnel."""

    #: the pairs that it switches
    encryption: Encryption
    #: some of the living nodes to which it still sends plain traffic, if there are any
    plain_peers: tuple[NodeID, ...] = ()


class NodeDescription(Record, frozen=True, kw_only=True):
    """A node's description of itself, which is refreshed every 20 s."""

    hostname: str = ""
    platform: Platform = Platform()
    resources: Resources = Resources()
    engine: EngineDescription = EngineDescription()
    tls_info: TLSInfo | None = None
    #: the address for VXLAN between nodes; if empty, the node's address is used
    data_path_address: str = ""
    #: the ranges that the host uses, such as "10.0.0.0/16": those of its interfaces, which no swarm
    #: network may overlap, and those of its routes and name servers
    subnets: tuple[str, ...] = ()
    #: the feature level of the node's swarmd
    feature_level: int = FIRST_LEVEL
    #: the node's public WireGuard key; empty if the node cannot encrypt
    tunnel_key: str = ""
    #: the node's WireGuard port
    tunnel_port: int = 0
    #: the TCP port that the node advertises to others
    port: int = 0
    #: the values of its daemon's `--allow`; see `grants`
    grants: tuple[str, ...] = ()
    #: the host's addresses except the advertised one, such as a second card's or floating ones
    other_addresses: tuple[str, ...] = ()
    #: only displayed; empty in a description that an early version has stored
    swarmd_version: str = ""
    #: the homes that the host remembers; the leader stores only what the node's record lacks
    homes: HomeChanges = NO_CHANGES
    #: the ids of the leases that the node enforces in the kernel
    fence_ids: tuple[str, ...] = ()
    pool: PoolState = PoolState.NONE
    #: the nanoseconds that the node needed to find that its pool accepts no writes, or 0 if it
    #: works
    pool_failure: int = 0
    #: the names of the volumes in the pool, in groups that one snapshot covers; from `LEVEL_0_7` on.
    #: A node that has not listed them since its start sends None, and its record keeps the last list
    pooled_volumes: tuple[tuple[str, ...], ...] | None = None
    #: whether the disk is so full that a new image may not fit, which makes updates pull first
    is_disk_filling: bool = False
    #: whether systemd holds swarmd's socket, so that a task's mount of the socket outlasts a
    #: restart of swarmd
    holds_socket: bool = False
    #: whether swarmd answers on Docker's socket for the whole host
    is_front: bool = False
    #: the engine's volumes that have a driver or options, as for NFS; a node before
    #: `LEVEL_0_7` reports none
    remote_volumes: tuple[str, ...] = ()
    #: set only while the swarm switches to encryption, which it does from `LEVEL_0_7` on
    encryption_switch: EncryptionSwitch | None = None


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
    #: whether the host has kept answering since the node went DOWN
    is_host_up: bool = False
    #: when the node's leases were renewed, which counts if it is after `since`
    renewed_at: Timestamp = 0

    @property
    def leased_at(self) -> Timestamp:
        """The latest time at which the leases of a node that is down may have begun."""
        return max(self.since, self.renewed_at)


class Member(Record, frozen=True, kw_only=True):
    """A manager's membership in the Raft group."""

    raft_id: str
    #: the "ip:port" at which other managers and agents reach it
    address: str
    #: whether the member is still catching up, and has no vote yet
    is_learner: bool = False
    #: the feature level of its swarmd, which says which records and fields it understands
    feature_level: int = 1


class NodeAddress(Record, frozen=True, kw_only=True):
    """A node's own address in one network, where it serves as the gateway and the resolver."""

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
    #: the serial number of the node's newest certificate
    certificate_serial: str = ""
    #: when the last of its certificates expires
    certificate_expires_at: Timestamp = 0
    #: the pending tasks for which the node holds room during a preemption
    nominees: tuple[TaskID, ...] = ()
    #: when the node's homes changed, including former ones
    home_changes: HomeChanges = NO_CHANGES
    #: the cluster time until which the node may renew an expired certificate once
    readmitted_until: Timestamp = 0
    #: `home_label` → the label's text, for each slot whose home is this node.  A user who changes
    #: that text chooses this node as the home again
    homes: Labels = NO_LABELS
    #: volume name → the label's text, for each volume whose copy on this node is marked as old
    old_copies: Labels = NO_LABELS

    @property
    def hostname(self) -> str:
        """The node's hostname; empty until it has described itself."""
        return self.description.hostname if self.description else ""

    @property
    def data_path(self) -> str:
        """The address to which other nodes send VXLAN; empty until the node has registered."""
        chosen = self.description.data_path_address if self.description else ""
        return self.status.addr and (chosen or self.status.addr)

    @property
    def feature_level(self) -> int:
        """The feature level that the node's swarmd supports for tasks."""
        return self.description.feature_level if self.description else FIRST_LEVEL

    @property
    def pool(self) -> PoolState:
        """The state of the node's pool, which says whether it can hold mirrored data."""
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
        """Whether the node counts for the quorum.  A promoted node does once it has caught up."""
        return self.member is not None and not self.member.is_learner

    @property
    def is_witness(self) -> bool:
        """Whether the node is a manager that only votes.  It is drained, which keeps tasks off it."""
        is_drained = self.spec.availability is Availability.DRAIN
        return is_drained and self.spec.labels.get(WITNESS) == "yes"

    @property
    def may_serve(self) -> bool:
        """Whether its containers may get traffic: it is not down, or its host still answers."""
        return self.status.state is not NodeState.DOWN or self.status.is_host_up

    def host_subnets(self) -> tuple[str, ...]:
        """Return the host's addresses and the subnets it reaches, which networks must avoid."""
        return (*(self.description.subnets if self.description else ()), *self.host_addresses())

    def host_addresses(self) -> tuple[str, ...]:
        """Return the addresses at which other nodes reach the host."""
        data_path = self.description.data_path_address if self.description else ""
        return tuple(filter(None, (self.status.addr, data_path)))

    def address_in(self, network_id: NetworkID) -> str | None:
        """Return the node's own address in a network, or None if it has none there."""
        return next(
            (entry.address for entry in self.addresses if entry.network_id == network_id), None
        )
