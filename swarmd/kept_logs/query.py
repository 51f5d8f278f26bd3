"""The messages of a log search: a manager's query, and a node's answers."""

from swarmd.model.base import Record
from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task
from swarmd.ports import Timestamp


class Origin(Record, frozen=True, kw_only=True):
    """The task that wrote a log, with the names that it had."""

    #: Empty if the service was in no stack.
    stack: str
    service: str
    service_id: ServiceID
    #: the replica's number, or the node's id for a global service
    slot: str
    task_id: TaskID


def origin_of(task: Task, spec: ServiceSpec) -> Origin:
    """Return a task's origin.  `spec` is the one that the task was made from."""
    return Origin(
        stack=spec.labels.get(NAMESPACE_LABEL, ""),
        service=spec.name,
        service_id=task.service_id,
        slot=task.short_name("")[1:],  # `.1` without its dot
        task_id=task.id,
    )


class Selector(Record, frozen=True, kw_only=True):
    """Selects tasks.  An empty field selects all."""

    stack: str = ""
    #: a name or an id
    service: str = ""
    slot: str = ""
    #: the beginning of an id
    task: str = ""

    def selects(self, origin: Origin) -> bool:
        """Whether the task matches every field that is set."""
        return (
            self.stack in ("", origin.stack)
            and self.service in ("", origin.service, origin.service_id)
            and self.slot in ("", origin.slot)
            and origin.task_id.startswith(self.task)
        )


class Limit(Record, frozen=True, kw_only=True):
    """The services whose logs a caller may read, if the caller's rights cover only some stacks.

    Removed services are not included, because their stack's name may belong to somebody else today.
    """

    stacks: frozenset[str]
    service_ids: frozenset[ServiceID]


class Query(Record, frozen=True, kw_only=True):
    """A search."""

    any_of: tuple[Selector, ...]
    limit: Limit | None = None
    since: Timestamp = 0
    until: Timestamp | None = None
    #: Only this many lines from the end of each log are searched.
    tail: int | None = None
    stdout: bool = True
    stderr: bool = True
    #: an extended regular expression; empty for all lines
    pattern: str = ""
    ignores_case: bool = False

    def selects(self, origin: Origin) -> bool:
        """Whether a task's log is searched."""
        limit = self.limit
        if limit and not (origin.stack in limit.stacks and origin.service_id in limit.service_ids):
            return False
        return any(selector.selects(origin) for selector in self.any_of)

    def overlaps(self, first: Timestamp, last: Timestamp) -> bool:
        """Whether a line from between `first` and `last` may be wanted."""
        return last >= self.since and (self.until is None or first <= self.until)


class Batch(Record, frozen=True, kw_only=True):
    """A node's next lines, in the order of time.

    An empty batch says that the node is still at work.
    """

    origins: tuple[Origin, ...] = ()
    #: (index in `origins`, line)
    lines: tuple[tuple[int, bytes], ...] = ()
    #: why lines are missing
    problems: tuple[str, ...] = ()
    #: the services whose log driver cannot be read
    unreadable: tuple[str, ...] = ()
