"""The standing faults that a node reports with each heartbeat.  None of this is stored."""

from enum import StrEnum

from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.ports import Timestamp

#: Limits of one report.  A node keeps them, and the leader enforces them.
MAX_FAULTS_PER_KIND = 16
MAX_DETAIL_CHARS = 300


class FaultKind(StrEnum):
    """What has failed.  Each comment names the fault's subject."""

    #: none
    PROXY = "proxy"
    #: none; the proxy works at the moment
    PROXY_HANGS = "proxy-hangs"
    #: a port of routes that something else has taken
    PROXY_PORT = "proxy-port"
    #: the id of a service whose route the proxy refuses
    REFUSED_ROUTE = "refused-route"
    #: none; the node takes no part in the election of the floating address's holder
    FLOATING_ROUTER = "floating-router"
    #: the floating address, which the node holds; that is wrong only if another node does too
    FLOATING_HOLDER = "floating-holder"
    #: none; the node holds the address, but the network may lead it elsewhere
    FLOATING_CLAIM = "floating-claim"
    #: the id of a node that answers no probe
    OVERLAY_PATH = "overlay-path"
    ENCRYPTED_PATH = "encrypted-path"
    #: none
    NETWORK = "network"
    #: none
    CRASHING_LOOP = "crashing-loop"
    #: the id of a task
    OOM_KILLS = "oom-kills"
    #: a project whose client has left after the commit; the count is that of its services
    ABANDONED_TAKE_OVER = "abandoned-take-over"
    #: a project whose containers did not all come back after a failed take-over
    FAILED_REVERT = "failed-revert"
    #: a project that was taken over, and that somebody has started under Compose again
    COMPOSE_RUNS = "compose-runs"
    #: `TASK/CONTAINER`, by their ids; see `health.writers`
    FOREIGN_WRITER = "foreign-writer"
    #: a `pool_growth.Shortage`, if any; the count is how full the pool is, in percent, or 0 if it
    #: cannot be used
    POOL = "pool"
    #: what takes most of a filling disk: a key of `Engine.disk_usage`, or "other files"
    DISK = "disk"
    #: none; the detail has the ids of the largest former images that swarmd may not remove itself
    UNRECORDED = "unrecorded-images"
    #: none; the count is 1 if a scrub has found damage, and 0 if it has failed
    POOL_SCRUB = "pool-scrub"
    #: the id of a task that lacks swarmd's present socket
    SOCKET = "socket"


class Fault(Record, frozen=True, kw_only=True):
    """One fault of a node.  Its kind and subject stay the same while it lasts."""

    #: a `FaultKind`; the leader ignores those of a newer node
    kind: str
    subject: str = ""
    detail: str = ""
    count: int = 0
    #: of a path: which of its two ends are behind NAT
    behind_nat: tuple[NodeID, ...] = ()
    #: for how long the node has had it
    age_s: int = 0


class NodeHealth(Record, frozen=True, kw_only=True):
    """What a node reports.  An older node sends none, and an older leader ignores it."""

    #: the host's wall clock
    wall: Timestamp
    faults: tuple[Fault, ...] = ()


def fault_key(kind: str, node_id: str) -> str:
    """The key under which the list of problems has a node's faults of one kind."""
    return f"{kind}/{node_id}"
