"""Defines a problem, and how long a problem may last before somebody is notified.

A *receiver* is a destination of notifications, such as a chat.  An *incident* is a problem together
with the problems that it has caused.  Receivers get a message when an incident begins, and an
*all-clear* when it ends.
"""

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
# A grace time is how long a problem must last before receivers are notified.
#: The grace time of a problem that is certain.
CERTAIN = 5 * SECOND
#: The grace time of a problem that may heal at once.
BRIEF = 30 * SECOND
#: The grace time of something that may only be slow.
SLOW = 10 * MINUTE
#: The grace time of planned work.
PLANNED = 30 * MINUTE
#: Notify at once, because clients have already suffered long enough.  The problem that has caused
#: such a problem is notified at once too.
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

    #: The identity, such as `node/ID`. It stays the same throughout an incident.
    key: str
    topic: Topic
    severity: Severity = Severity.WARNING
    #: A short statement, such as "node2 is down". It has names and numbers, but no text from
    #: containers.
    title: str
    #: The reason, without the steps. `advice` has both.
    cause: str = ""
    #: The one command for a notification, or for a client that knows no steps. Most such commands
    #: show details.
    command: str
    #: When the problem began, or 0 if the records do not tell.
    since: Timestamp = 0
    #: How long the problem must last before receivers are notified. With None they never are.
    grace: int | None = BRIEF
    #: If this value changes while the key stays, a new incident begins.
    occasion: int = 0
    #: The logical time at which the problem last spread. If set, it replaces `occasion`: a later
    #: spread is notified again.
    spread_at: Timestamp = 0
    #: The key of the problem that has caused this problem. Both belong to one incident.
    follows: str = ""
    stack: str = ""
    service_id: str = ""
    node_id: str = ""
    #: a task whose log may tell more
    task_id: str = ""
    #: True for a disk or pool that lacks room, and is sound otherwise.
    is_full: bool = False
    #: The ways to solve the problem, with the safe way first.
    steps: Sequence[NextStep] = ()
    #: What happens next or has to happen, such as "db fails over in 25s". It may name the services
    #: of any stack.
    outlook: str = ""
    #: Whether a person has to act, or None if swarmd cannot tell. False promises that the services
    #: come back by themselves.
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
    """Says that a key is no problem now, but that it is too early for an all-clear.

    For example, a failed job runs again, or a disk was not measured.
    """

    key: str


Finding = Problem | Undecided


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What the leader knows from its connections and the nodes' answers, and not from the store."""

    disks: Mapping[NodeID, DiskSpace] = {}
    #: voters without a connection to the leader
    unreachable: AbstractSet[NodeID] = frozenset()
    #: The containers that write to volumes or host folders, by node. Only nodes with a task whose
    #: data is watched for other writers are asked (see `writers.list_guarded_tasks`).
    writers: Mapping[NodeID, Sequence[Writer]] = {}
    #: the nodes that were asked for their writers, and have not answered
    unchecked: AbstractSet[NodeID] = frozenset()
    #: The report from each node's last heartbeat.
    reports: Mapping[NodeID, NodeReport] = {}
    outages: Mapping[RouteKey, Outage] = {}
    #: The tasks that are ejected from their routes because of errors, by service id and task id.
    ejections: Mapping[str, Mapping[str, Ejection]] = {}


def stack_of(view: View, service: Service) -> str:
    """Return the name of the service's stack, or an empty string if it has none."""
    return view.spec(service).labels.get(NAMESPACE_LABEL, "")


def of_service(view: View, service: Service, problem: Problem) -> Problem:
    """Return the problem with the service's id and stack filled in."""
    return msgspec.structs.replace(problem, service_id=service.id, stack=stack_of(view, service))


def logs_command(task: Task) -> str:
    """Return the command that shows the task's log, even after the task is gone."""
    return f"swarmd service logs --tail 50 {task.id[:12]}"


def called(view: View, task: Task) -> str:
    """Return a task's name, such as "web.2 on node3", or "agent on node3" for a global task."""
    name = view.spec_of(task).name
    node = view.node(task.node_id)
    name = task.short_name(name) if task.slot else name
    return f"{name} on {node.hostname}" if node and node.hostname else name
