"""What a problem is, and how long each may last before somebody is told."""

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from enum import StrEnum

import msgspec

from swarmd.dispatcher.reports import NodeReport
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.cluster import HOUR
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from swarmd.ports import DiskSpace, Timestamp
from swarmd.ports.engine import Writer
from swarmd.ports.proxy import RouteKey
from swarmd.routes.ejection import Ejection
from swarmd.routes.outages import Outage
from swarmd.store.view import View

MINUTE = 60 * SECOND
DAY = 24 * HOUR
#: Grace times: of what is certain, of what may heal at once, of what may only be slow, of planned work.
CERTAIN = 5 * SECOND
BRIEF = 30 * SECOND
SLOW = 10 * MINUTE
PLANNED = 30 * MINUTE
#: Of what clients have suffered long enough.  It also ends the grace time of its cause.
IMMEDIATE = 0


class Topic(StrEnum):
    """The kinds of problems."""

    NODE = "node"
    MANAGERS = "managers"
    DISK = "disk"
    CLOCK = "clock"
    REPLICAS = "replicas"
    CRASH_LOOP = "crash-loop"
    SCALING = "scaling"
    DEPLOYMENT = "deployment"
    JOB = "job"
    BACKUP = "backup"
    LOST_DATA = "lost-data"
    FAILOVER = "failover"
    MIRROR = "mirror"
    CERTIFICATE = "certificate"
    ROUTE = "route"
    LOGIN = "login"
    IMAGE = "image"
    RECEIVER = "receiver"
    WRITER = "writer"
    PROXY = "proxy"
    FLOATING_ADDRESS = "floating-address"
    NETWORK = "network"
    DAEMON = "daemon"
    MEMORY = "memory"
    SOCKET = "socket"
    EXPIRY = "expiry"
    TOKEN = "token"  # noqa: S105


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """One thing that is wrong now."""

    #: the same for as long as it is one incident, such as `node/ID`
    key: str
    topic: Topic
    severity: Severity = Severity.WARNING
    #: "node2 is down": names and numbers, and no text from containers
    title: str
    #: without the steps; `advice` has both
    cause: str = ""
    #: the one command of a notification, or of a reader that knows no steps.  Most show more
    command: str
    #: 0 if the records do not tell
    since: Timestamp = 0
    #: how long it must last before a receiver is told; None for never
    grace: int | None = BRIEF
    #: another value under the same key is a new incident
    occasion: int = 0
    #: instead of `occasion`, the logical time at which its newest part began; a later part is news
    spread_at: Timestamp = 0
    #: the key of the problem that has caused it; the two are one incident
    follows: str = ""
    stack: str = ""
    service_id: str = ""
    node_id: str = ""
    #: a task whose log may tell more
    task_id: str = ""
    #: a disk or pool that lacks room, and is sound otherwise
    is_full: bool = False
    #: the ways to end it, the safe one first
    steps: Sequence[NextStep] = ()
    #: what happens next, or has to: "db fails over in 25s".  It may name the services of any stack
    outlook: str = ""
    #: False promises that the services come back without a person; None if swarmd cannot tell
    needs_action: bool | None = None

    @property
    def advice(self) -> Advice:
        """The cause with the steps."""
        return Advice(self.cause, self.steps)

    @property
    def verdict(self) -> str:
        """The sentence after the title, which says whether to act.  It may be empty."""
        if self.needs_action is False:
            return f"{self.outlook}; you need not do anything"
        return self.outlook or ("You need to act" if self.needs_action else "")


class Undecided(msgspec.Struct, frozen=True):
    """No problem, but too early for an all-clear: a job runs again, or a disk was not measured."""

    key: str


Finding = Problem | Undecided


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What the leader knows beside the records."""

    disks: Mapping[NodeID, DiskSpace] = {}
    #: voters without a connection to the leader
    unreachable: AbstractSet[NodeID] = frozenset()
    #: of the nodes with guarded tasks that have answered
    writers: Mapping[NodeID, Sequence[Writer]] = {}
    #: the nodes that were asked for their writers, and have not answered
    unchecked: AbstractSet[NodeID] = frozenset()
    #: from the last heartbeats; older nodes have none
    reports: Mapping[NodeID, NodeReport] = {}
    outages: Mapping[RouteKey, Outage] = {}
    #: by service id, then by task id
    ejections: Mapping[str, Mapping[str, Ejection]] = {}


def stack_of(view: View, service: Service) -> str:
    """Empty for a service of no stack."""
    return view.spec(service).labels.get(NAMESPACE_LABEL, "")


def of_service(view: View, service: Service, problem: Problem) -> Problem:
    """The problem with the service's id and stack."""
    return msgspec.structs.replace(problem, service_id=service.id, stack=stack_of(view, service))


def logs_command(task: Task) -> str:
    """It works after the task is gone, too."""
    return f"swarmd service logs --tail 50 {task.id[:12]}"


def called(view: View, task: Task) -> str:
    """Such as "web.2 on node3"; "agent on node3" for a global task."""
    name = view.spec_of(task).name
    node = view.node(task.node_id)
    name = task.short_name(name) if task.slot else name
    return f"{name} on {node.hostname}" if node and node.hostname else name
