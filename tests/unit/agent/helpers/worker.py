"""The helpers of `test_worker` that other tests use too."""

from collections import Counter

from swarmd.agent.assigned import Taken
from swarmd.agent.worker import Worker
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from tests.unit.agent.fake_engine import Machine
from tests.unit.agent.obedient import on
from tests.unit.agent.scene import RULES, T0, complete


def worker_with(*tasks: Task, auth: str = "") -> Worker:
    worker = Worker(RULES, patience=SECOND)
    worker.engine_found()
    assert worker.assign(complete(*tasks, auth=auth), T0) is Taken.APPLIED
    return worker


def settle(worker: Worker, machine: Machine) -> Counter[str]:
    """Carry out everything that follows now; counts the actions."""
    counts: Counter[str] = Counter()
    for _ in range(30):
        worker.saved(worker.snapshot()[0])
        for order in worker.tick(T0).orders:
            counts[type(order.action).__name__] += 1
            worker.finished(order.key, on(machine, order.action), T0)
    return counts
