"""An index of the resources that each node's tasks use, updated with every task write.

The scheduler needs the load of each node, which the tasks of all services make up.  With this index
it need not read those tasks.
"""

import msgspec

from swarmd.model.spec import Reservations, ServiceSpec
from swarmd.model.task import Task

NOTHING = Reservations()


class NodeUsage(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Sums over the tasks of one node."""

    #: the number of wanted, unfinished tasks of all services: the scheduler's second criterion
    active: int = 0
    nano_cpus: int = 0
    memory_bytes: int = 0

    def plus(self, task: Task, reserved: Reservations, sign: int) -> NodeUsage:
        """Return the usage with a task added (`sign` 1) or subtracted (-1)."""
        holds_reservation = reserved is not NOTHING and task.takes_room
        factor = sign if holds_reservation else 0
        return NodeUsage(
            active=self.active + (sign if task.is_active else 0),
            nano_cpus=self.nano_cpus + factor * reserved.nano_cpus,
            memory_bytes=self.memory_bytes + factor * reserved.memory_bytes,
        )


UNUSED = NodeUsage()


def reservations(spec: ServiceSpec | None) -> Reservations:
    """Return the resources that one task of a service reserves."""
    if spec is None or spec.task_template.resources is None:
        return NOTHING
    return spec.task_template.resources.reservations or NOTHING
