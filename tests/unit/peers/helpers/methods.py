"""The helpers of `test_methods` that other tests use too."""

from swarmd.model.cluster import HOUR, Cluster, ClusterSpec, Demoted, JoinSecrets, Removed
from swarmd.model.ids import ClusterID, NodeID
from swarmd.node.node import Node as RunningNode
from swarmd.ports import Peer
from swarmd.sim.world import Machine

NOW = 1_764_000_000 * 10**9
DAY = 24 * HOUR
#: when "old" and "again" were demoted; "again" was promoted once more since
DEMOTED_AT = NOW - 10 * DAY
DEMOTED = tuple(
    Demoted(node_id=NodeID(name), at=DEMOTED_AT, until=NOW + DAY) for name in ("old", "again")
)
CLUSTER = Cluster(
    id=ClusterID("c"),
    spec=ClusterSpec(name="default", labels={}),
    root_certificate="",
    root_key="",
    join_secrets=JoinSecrets(worker="", manager=""),
    removed=(Removed(node_id=NodeID("removed"), until=NOW + DAY),),
    demoted=DEMOTED,
)


def node_of(machine: Machine) -> RunningNode:
    assert machine.daemon is not None
    assert machine.daemon.node is not None
    return machine.daemon.node


def certificate_of(machine: Machine) -> Peer:
    """What others see who are shown its present one."""
    node = node_of(machine)
    facts = node._ports.crypto.facts(node.identity.certificate)
    return Peer(
        node_id=facts.node_id,
        role=facts.organizational_unit.removeprefix("swarm-"),
        cluster_id=facts.cluster_id,
        expires_at=facts.not_after,
        valid_from=facts.not_before,
    )
