"""Finds nodes with a wrong clock, and a swarm time far from the managers' clocks.  Pure.

The swarm keeps a time of its own, which schedules, tokens and certificates follow.  A node's
*offset* is how far its clock is ahead of that time.
"""

from collections.abc import Iterator

from swarmd.health.problem import MINUTE, Facts, Finding, Problem, Topic, Undecided
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import quote_word
from swarmd.store.clock import find_median_offset
from swarmd.store.find import managers_of
from swarmd.store.view import View

#: The largest tolerated offset, because schedules count in minutes. An incident ends when the
#: offset is at most half of this.
_MAX_OFFSET = MINUTE
#: After a boot, a time server may need a moment.
_GRACE = 2 * MINUTE
_SWARM_KEY = "swarm-time"


def clock_key(node_id: str) -> str:
    """Return the key of the problem that a node's clock is wrong."""
    return f"clock/{node_id}"


def find_wrong_clocks(view: View, facts: Facts) -> Iterator[Finding]:
    """Yield findings about the swarm's time, which only managers judge, and each node's clock."""
    offsets = {node_id: report.clock_offset for node_id, report in facts.reports.items()}
    managers = [manager.node_id for manager in managers_of(view)]
    manager_offsets = [offsets[node_id] for node_id in managers if node_id in offsets]
    median = find_median_offset(manager_offsets, len(managers)) if manager_offsets else 0
    has_majority = 2 * len(manager_offsets) > len(managers)
    if abs(median) > _MAX_OFFSET:
        yield Problem(
            key=_SWARM_KEY,
            topic=Topic.CLOCK,
            title=f"the swarm's time is {_describe_offset(-median)} the managers' clocks",
            cause="schedules, tokens and certificates follow the swarm's time. Reset it if the "
            "clocks are right, and otherwise correct them",
            command="swarmd swarm reset-time --dry-run",
            grace=_GRACE,
        )
    elif abs(median) > _MAX_OFFSET // 2 or not has_majority:
        yield Undecided(_SWARM_KEY)
    for node in view.nodes().values():
        key = clock_key(node.id)
        offset = offsets.get(node.id, 0)
        # While the swarm's time and the managers' clocks differ, a node that agrees with either may
        # be right.
        error = min(abs(offset), abs(offset - median))
        if error > _MAX_OFFSET:
            name = node.hostname or node.id
            yield Problem(
                key=key,
                topic=Topic.CLOCK,
                title=f"the clock of {name} is {_describe_offset(offset)} the swarm's time",
                cause="its tasks, its logs and its checks of certificates use that clock",
                command=f"timedatectl set-ntp true    # on {quote_word(name)}",
                grace=_GRACE,
                node_id=node.id,
            )
        elif error > _MAX_OFFSET // 2 or node.id not in offsets:
            yield Undecided(key)


def _describe_offset(offset: int) -> str:
    rounded = round(abs(offset) / MINUTE) * MINUTE
    return f"{duration_text(rounded)} {'ahead of' if offset > 0 else 'behind'}"
