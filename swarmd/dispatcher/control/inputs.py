"""Tells the changes of a node or of the cluster's record that the passes see from those they do not.

Both records are written often for the swarm's own upkeep.  The functions name the fields that do not
count, so a new field wakes services until it is added here.
"""

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.constraints import matches, untolerated
from swarmd.model.cluster import Cluster
from swarmd.model.node import Node
from swarmd.model.spec import ServiceSpec

_CLUSTER_UPKEEP = (
    "meta",
    "root_certificate",
    "root_key",
    "rotation",
    "join_secrets",
    "gossip_keys",
    "gossip_keys_since",
    "lock",
    "users",
    "tokens",
    "route_ca",
)
#: The queue follows `orchestration` by itself.
_SPEC_UPKEEP = ("raft", "ca_config", "encryption_config", "orchestration")
_NODE_UPKEEP = (
    "meta",
    "addresses",
    "certificate_serial",
    "certificate_expires_at",
    "readmitted_until",
    "nominees",
    "homes",
    "home_changes",
    "old_copies",
)


def has_other_rules(old: Cluster, new: Cluster) -> bool:
    """Whether a change of the cluster's record may change the decision on any service."""
    spec = replace(old.spec, **{name: getattr(new.spec, name) for name in _SPEC_UPKEEP})
    return replace(old, spec=spec, **{name: getattr(new, name) for name in _CLUSTER_UPKEEP}) != new


def has_new_traits(old: Node, new: Node) -> bool:
    """Whether a static filter may judge the node otherwise now, for another cause than its labels."""
    spec = replace(old.spec, labels=new.spec.labels)
    return replace(old, spec=spec, **{name: getattr(new, name) for name in _NODE_UPKEEP}) != new


def is_judged_anew(spec: ServiceSpec, old: Node, new: Node) -> bool:
    """Whether the static filters that read a node's labels give the spec another verdict now."""
    return _judge_labels(spec, old) != _judge_labels(spec, new)


def _judge_labels(spec: ServiceSpec, node: Node) -> tuple[bool, bool]:
    return matches(spec.constraints, node), not untolerated(node.spec.labels, spec.labels)
