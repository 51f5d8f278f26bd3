"""An index of the resources that each node's tasks use, updated with every task write.

Only `place` looks across services, and with this index it need not look at their tasks.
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

    def plus(self, task: Task, reserved: Reservations, sign: int) -> "NodeUsage":
        """Return the usage with a task added (`sign` 1) or subtracted (-1)."""
        held = sign if reserved is not NOTHING and task.takes_room else 0
        return NodeUsage(
            active=self.active + (sign if task.is_active else 0),
            nano_cpus=self.nano_cpus + held * reserved.nano_cpus,
            memory_bytes=self.memory_bytes + held * reserved.memory_bytes,
        )


UNUSED = NodeUsage()


def reservations(spec: ServiceSpec | None) -> Reservations:
    """Return the resources that one task of a service reserves."""
    if spec is None or spec.task_template.resources is None:
        return NOTHING
    return spec.task_template.resources.reservations or NOTHING
