"""A cluster whose agents know which images are broken, for tests of whole releases."""

import msgspec

from swarmd.api.writes import service as decide_service
from swarmd.explain.forecast import next_state
from swarmd.model.node import NodeState
from swarmd.model.service import Service, UpdateState
from swarmd.model.settings import DEPENDS_ON, ONE_SHOT
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    FailureAction,
    ReplicatedJob,
    RestartCondition,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
    UpdateOrder,
)
from swarmd.model.task import Task, TaskState
from tests.unit.dispatcher.cluster import no_delay, spec
from tests.unit.dispatcher.scheduler.helpers.relations import Checked

PAUSE = FailureAction.PAUSE
ROLLBACK = FailureAction.ROLLBACK
STOP_FIRST = UpdateOrder.STOP_FIRST
START_FIRST = UpdateOrder.START_FIRST


def release(
    image: str,
    replicas: int | None = 3,
    *,
    action: FailureAction = PAUSE,
    order: UpdateOrder = STOP_FIRST,
    after: str = "",
    **parts: object,
) -> ServiceSpec:
    """A server whose tasks restart after a second."""
    config = UpdateConfig(parallelism=1, max_failure_ratio=0.0, failure_action=action, order=order)
    defaults = {
        "container_spec": ContainerSpec(image=image),
        "update_config": config,
        "restart_policy": no_delay(delay=SECOND),
        "labels": {DEPENDS_ON: after} if after else {},
    }
    return spec(replicas, **(defaults | parts))


def migration(image: str, kind: str, *, attempts: int = 2, **parts: object) -> ServiceSpec:
    """Work that ends: a "job" or a "one-shot" service."""
    policy = no_delay(condition=RestartCondition.ON_FAILURE, max_attempts=attempts, delay=SECOND)
    own: dict[str, object] = {"labels": {ONE_SHOT: "yes"}}
    if kind == "job":
        job = ReplicatedJob(max_concurrent=1, total_completions=1)
        own = {"mode": ServiceMode(replicated_job=job), "update_config": None}
    return release(image, 1, **{"name": "migrate", "restart_policy": policy, **own, **parts})


class Scene(Checked):
    """Tasks of an image named `bad…` fail to start, `slow…` stay in STARTING, `done…` exit with 0."""

    def __init__(self, *specs: ServiceSpec) -> None:
        super().__init__()
        #: (service, image) of every task that was started
        self.started: set[tuple[str, str]] = set()
        self.ship(*specs)
        self.pass_time(30)

    def ship(self, *specs: ServiceSpec) -> None:
        for one in specs:
            self.ask(one)

    def agents(self) -> bool:
        moved = False
        for task in list(self.tables.tasks()):
            node = self.tables.node(task.node_id)
            if node is None or node.status.state is NodeState.DOWN or node.id in self.silent:
                continue
            state = next_state(task)
            if state is TaskState.RUNNING:
                state = self._start(task)
            if state not in (None, task.state):
                err = "task: non-zero exit (1)" if state is TaskState.FAILED else ""
                self.set_status(task, state, err=err)
                moved = True
        return moved

    def _start(self, task: Task) -> TaskState:
        made = self.tables.spec_of(task)
        self.started.add((made.name, made.image))
        fates = {"bad": TaskState.FAILED, "slow": TaskState.STARTING, "done": TaskState.COMPLETE}
        return fates.get(made.image.rstrip("0123456789"), TaskState.RUNNING)

    def service(self, name: str = "web") -> Service:
        found = self.tables.service_named(name)
        assert found is not None
        return found

    def images(self, name: str = "web") -> list[str]:
        """Of the running tasks, by slot."""
        return [self.tables.spec_of(task).image for task in self.running(name)]

    def state(self, name: str = "web") -> UpdateState | None:
        status = self.service(name).update_status
        return status.state if status else None

    def kill(self, task: Task, **parts: object) -> None:
        self.set_status(task, TaskState.FAILED, **parts)
        self.think()

    def interrupt(self, *tasks: Task) -> None:
        for task in tasks:
            self.set_status(task, TaskState.FAILED, err="the host rebooted", is_interrupted=True)
        self.think()

    def scale(self, replicas: int, name: str = "web") -> None:
        now = self.tables.spec(self.service(name))
        self.ask(msgspec.structs.replace(now, mode=spec(replicas).mode))

    def write(self, decide: decide_service.Decide) -> None:
        self.commit(*decide(self.tables.view(), self.now))
        self.think()

    def power_cut(self, seconds: int) -> None:
        """All hosts are off for so long; then a leader is elected, to which no node has reported."""
        self.now += seconds * SECOND
        self.leads_since = self.now
        self.silent = set(self.tables.nodes())
        self.work_queue.everything(self.tables)
        self.think()

    def boot(self, *names: str) -> None:
        for name in names:
            on_it = self.tables.tasks_on(name).values()
            for task in [task for task in on_it if task.is_active and task.has_process]:
                self.set_status(task, TaskState.FAILED, is_interrupted=True)
            self.silent.discard(name)
        self.work_queue.release_waiting()
        self.think()
