"""The current faults that a node reports with each heartbeat.  They are never stored."""

from enum import StrEnum

from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.ports import Timestamp

#: The most faults of one kind in a report.  A node respects this, and the leader enforces it.
MAX_FAULTS_PER_KIND = 16
#: The longest detail of a fault, which the leader enforces too.
MAX_DETAIL_CHARS = 300


class FaultKind(StrEnum):
    """The kinds of fault.  Each comment says what `Fault.subject` holds for that kind."""

    #: no subject
    PROXY = "proxy"
    #: no subject; the proxy works at the moment
    PROXY_HANGS = "proxy-hangs"
    #: a port of routes that another program uses
    PROXY_PORT = "proxy-port"
    #: the id of a service whose route the proxy refuses
    REFUSED_ROUTE = "refused-route"
    #: no subject; the node takes no part in the election of the floating address's holder
    FLOATING_ROUTER = "floating-router"
    #: the floating address, which the node holds; that is wrong only if another node does too
    FLOATING_HOLDER = "floating-holder"
    #: no subject; the node holds the address, but the network may route it elsewhere
    FLOATING_CLAIM = "floating-claim"
    #: the id of a node that answers no probe
    OVERLAY_PATH = "overlay-path"
    #: the id of a node that answers no encrypted probe
    ENCRYPTED_PATH = "encrypted-path"
    #: no subject
    NETWORK = "network"
    #: no subject
    CRASHING_LOOP = "crashing-loop"
    #: the id of a task
    OOM_KILLS = "oom-kills"
    #: a project whose data the swarm has taken over from Docker Compose, and whose client has left
    #: without deploying it; the count is the number of its services
    ABANDONED_TAKE_OVER = "abandoned-take-over"
    #: a project whose containers did not all come back after a failed take-over
    FAILED_REVERT = "failed-revert"
    #: a project that was taken over, and that somebody has started under Compose again
    COMPOSE_RUNS = "compose-runs"
    #: `TASK/CONTAINER`, with the ids of both; see `health.writers`
    FOREIGN_WRITER = "foreign-writer"
    #: a `pool_growth.Shortage`, if any; the count is how full the pool is, in percent, or 0 if it
    #: cannot be used
    POOL = "pool"
    #: the largest consumer of a filling disk: a key of `Engine.disk_usage`, or "other files"
    DISK = "disk"
    #: no subject; the detail has the ids of the largest former images that swarmd may not remove
    UNRECORDED = "unrecorded-images"
    #: no subject; the count is 1 if a scrub has found damage, and 0 if the scrub has failed
    POOL_SCRUB = "pool-scrub"
    #: the id of a task whose mount does not lead to swarmd's present API socket
    SOCKET = "socket"
    #: the one of `ports.disk.FOLDERS` in which a write has found no room; the detail is its path
    STATE_DISK = "state-disk"
    #: no subject; a manager does not find the node at the port that it advertises
    ADVERTISED_PORT = "advertised-port"


class Fault(Record, frozen=True, kw_only=True):
    """One fault of a node.  Its kind and subject stay the same while it lasts."""

    #: a `FaultKind`; the leader ignores a kind that only a newer node knows
    kind: str
    subject: str = ""
    detail: str = ""
    count: int = 0
    #: for the fault of a network path, those of its two nodes that are behind NAT
    behind_nat: tuple[NodeID, ...] = ()
    #: how long the node has had this fault
    age_s: int = 0


class NodeHealth(Record, frozen=True, kw_only=True):
    """A node's report of its health."""

    #: the host's wall clock
    wall: Timestamp
    faults: tuple[Fault, ...] = ()


def fault_key(kind: str, node_id: str) -> str:
    """Return the key of a node's faults of one kind in the list of problems."""
    return f"{kind}/{node_id}"
