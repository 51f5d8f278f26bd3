"""Estimates how busy nodes are, for the strategy `least-load`."""

import math

from swarmd.dispatcher.scheduler.filters import Candidate
from swarmd.model.ids import ServiceID
from swarmd.model.spec import Reservations
from swarmd.model.usage import Usage

#: A task that is not measured yet counts as at least this many cores, so that one idle node does
#: not get all tasks.
_MIN_CORES = 0.1
#: Such a task also counts as at least this many bytes of memory.
_MIN_MEMORY = 128 << 20
#: Loads are compared in tenths, so that noise does not undo the spreading of tasks.
_STEPS = 10


class Loads:
    """The nodes' loads while the tasks of one service are placed."""

    def __init__(self, usage: Usage, service_id: ServiceID, reserved: Reservations) -> None:
        self._usage = usage
        service_loads = [
            node.services[service_id] for node in usage.values() if service_id in node.services
        ]
        task_count = sum(load.tasks for load in service_loads) or 1
        cores = sum(load.cores for load in service_loads)
        memory = sum(load.memory_bytes for load in service_loads)
        self._cores_per_task = max(cores / task_count, reserved.nano_cpus / 1e9, _MIN_CORES)
        self._memory_per_task = max(memory / task_count, reserved.memory_bytes, _MIN_MEMORY)

    def of(self, one: Candidate) -> float:
        """Return the node's load in tenths of its CPU or memory, whichever is higher.

        The load is infinite if it is unknown.
        """
        node_usage = self._usage.get(one.node.id)
        if node_usage is None or one.node.description is None:
            return math.inf
        capacity = one.node.description.resources
        measured_tasks = sum(load.tasks for load in node_usage.services.values())
        unmeasured_tasks = max(0, one.usage.active - measured_tasks)
        cpu_share = (
            (node_usage.cores + unmeasured_tasks * self._cores_per_task)
            * 1e9
            / (capacity.nano_cpus or 1)
        )
        memory_share = (node_usage.memory_bytes + unmeasured_tasks * self._memory_per_task) / (
            capacity.memory_bytes or 1
        )
        return math.floor(max(cpu_share, memory_share) * _STEPS)
