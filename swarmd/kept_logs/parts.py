"""Names the files that keep the logs of ended tasks, and chooses which to delete.  It does no I/O.

A task's log is split into several files, called *parts*, so that its old lines can be deleted
before its last ones.  A part's name has all that a search must know of the file, so there is no
index:

    CLUSTER/STACK/SERVICE.ID/SLOT.TASK.NUMBER.FIRST-LAST.LINES.log.gz
"""

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from operator import attrgetter

import msgspec

from swarmd.config import KeptLogsConfig
from swarmd.kept_logs.query import Origin
from swarmd.model.ids import ClusterID, ServiceID, TaskID
from swarmd.model.spec import SECOND
from swarmd.ports import DiskSpace, Timestamp

#: The amount of text in one part.
PART_BYTES = 4 << 20
#: Each file is charged at least this size against the budget.  That limits the number of files,
#: and the memory for their names.
LEAST_BYTES = 64 << 10
#: A node keeps the logs of at most this many tasks of one service, such as a frequent job.
MAX_TASKS = 2_000
#: Kept logs leave a twentieth of their disk free, but no more than this.
_RESERVE_BYTES = 1 << 30
_DAY = 86_400 * SECOND

_WORD = r"[A-Za-z0-9][\w.-]{0,199}"
#: The folder for a service without a stack, or whose stack's name is not a valid folder name.
_NO_STACK = "_"
_NAME = re.compile(
    rf"(\w+)/({_WORD}|_)/({_WORD})\.(\w+)/(\w+)\.(\w+)\.(\d+)\.(\d+)-(\d+)\.(\d+)\.log\.gz",
    re.ASCII,
)


class Part(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One file."""

    cluster_id: ClusterID
    origin: Origin
    #: Numbers the parts of one task.
    number: int
    #: The time of the earliest line.
    first: Timestamp
    #: The time of the latest line.
    last: Timestamp
    lines: int
    size_bytes: int

    @property
    def name(self) -> str:
        """The file's path among the kept logs."""
        origin = self.origin
        stack = origin.stack if re.fullmatch(_WORD, origin.stack, re.ASCII) else _NO_STACK
        return (
            f"{self.cluster_id}/{stack}/{origin.service}.{origin.service_id}/"
            f"{origin.slot}.{origin.task_id}.{self.number}.{self.first}-{self.last}.{self.lines}.log.gz"
        )

    @property
    def cost_bytes(self) -> int:
        """How much of the budget the file takes."""
        return max(self.size_bytes, LEAST_BYTES)


def part_named(name: str, size_bytes: int) -> Part | None:
    """Parse a file's name.  Return None for a file that swarmd has not written."""
    if (match := _NAME.fullmatch(name)) is None:
        return None
    cluster_id, stack, service, service_id, slot, task_id = match.groups()[:6]
    number, first, last, lines = map(int, match.groups()[6:])
    origin = Origin(
        stack="" if stack == _NO_STACK else stack,
        service=service,
        service_id=ServiceID(service_id),
        slot=slot,
        task_id=TaskID(task_id),
    )
    return Part(
        cluster_id=ClusterID(cluster_id),
        origin=origin,
        number=number,
        first=first,
        last=last,
        lines=lines,
        size_bytes=size_bytes,
    )


def oldest_kept(config: KeptLogsConfig, now: Timestamp) -> Timestamp:
    """Return the time before which no lines are kept."""
    return now - config.days * _DAY


def lacking_bytes(space: DiskSpace) -> int:
    """Return how many bytes must be freed to restore the disk's reserve, or less than 0 if none."""
    reserve_bytes = min(space.total_bytes // 20, _RESERVE_BYTES)
    free_bytes = space.total_bytes - space.used_bytes
    return reserve_bytes - free_bytes


def to_drop(
    parts: Iterable[Part], config: KeptLogsConfig, now: Timestamp, lacking: int
) -> list[Part]:
    """Return the parts to delete.

    They are chosen in this order:

    1. the parts that are too old, or whose service has `MAX_TASKS` newer tasks;
    2. the oldest parts, until the disk has gained `lacking` bytes;
    3. while the budget is exceeded, the oldest parts of the largest service in the largest stack.

    A service without a stack counts as a stack.  Services and stacks are grouped by name, so a
    service that is removed and created again gets no second share of the budget.
    """
    dropped = []
    kept = []
    oldest = oldest_kept(config, now)
    ordered = sorted(parts, key=attrgetter("last", "number"))
    surplus = _list_surplus_tasks(ordered)
    for part in ordered:
        if part.last < oldest or lacking > 0 or part.origin.task_id in surplus:
            dropped.append(part)
            lacking -= part.size_bytes
        else:
            kept.append(part)
    excess = sum(part.cost_bytes for part in kept) - config.size_bytes
    if excess > 0:
        kept = _largest_first(kept, lambda origin: (origin.stack, origin.service))
        for part in _largest_first(kept, lambda origin: origin.stack or ("", origin.service)):
            dropped.append(part)
            excess -= part.cost_bytes
            if excess <= 0:
                break
    return dropped


def _list_surplus_tasks(oldest_first: Sequence[Part]) -> set[TaskID]:
    if len(oldest_first) <= MAX_TASKS:
        return set()
    newest_first: defaultdict[str, dict[TaskID, None]] = defaultdict(dict)
    for part in reversed(oldest_first):
        newest_first[part.origin.service][part.origin.task_id] = None
    return {task_id for tasks in newest_first.values() for task_id in list(tasks)[MAX_TASKS:]}


def _largest_first(parts: Sequence[Part], group_of: Callable[[Origin], Hashable]) -> list[Part]:
    """Order the parts for deletion, so that each comes from the group that is then the largest.

    The parts of one group keep their order.
    """
    group_bytes: dict[Hashable, int] = {}
    ranked = []
    for part in reversed(parts):
        group = group_of(part.origin)
        # This is the group's size at the moment when this part is its next to go.
        group_bytes[group] = group_bytes.get(group, 0) + part.cost_bytes
        ranked.append((group_bytes[group], part))
    ranked.sort(key=lambda pair: (-pair[0], pair[1].last))
    return [part for _, part in ranked]
