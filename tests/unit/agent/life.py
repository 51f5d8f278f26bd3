"""One task against a script of outcomes, for transcripts of `next_step` and `after`."""

from typing import Any

import msgspec

from swarmd.agent.actions import Action, Created, Inspect, Inspected, NetworksReady, Outcome, Pull
from swarmd.agent.local import Image, Local, Memory, Sighting
from swarmd.agent.outcome import after
from swarmd.agent.task import Step, next_step
from swarmd.model.task import TaskState, TaskStatus
from swarmd.ports import Container
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.agent.scene import IMAGE, RULES, T0, spec, task

#: The first pull for a task, which may do without.
PULL = Pull(image=IMAGE, version=(task().service_id, task().spec_version))


def local(
    state: TaskState = TaskState.ASSIGNED,
    seen: Container | None = None,
    *,
    desired: TaskState = TaskState.RUNNING,
    message: str = "",
    **parts: Any,
) -> Local:
    made = Local(
        task=task(desired=desired),
        spec=spec(),
        memory=Memory(
            task_id=task().id,
            status=TaskStatus(state=state, message=message),
            container_id=seen.id if seen else "",
        ),
        sighting=Sighting(container=seen),
        image=Image.ASSUMED,
    )
    return msgspec.structs.replace(made, **parts)


def remembered(one: Local, **parts: Any) -> Local:
    return msgspec.structs.replace(one, memory=msgspec.structs.replace(one.memory, **parts))


class Life:
    """Plays a task against a script of outcomes, as the worker does."""

    def __init__(self, one: Local, now: int = T0) -> None:
        self.local = one
        self.now = now
        self.messages: list[str] = []
        self.step = self._next()

    def _next(self) -> Step:
        step = next_step(self.local, self.now, RULES)
        self.local = msgspec.structs.replace(self.local, memory=step.memory)
        status = step.memory.status
        said = f"{status.state.value}: {status.message}" + (
            f" ({status.err})" if status.err else ""
        )
        if not self.messages or self.messages[-1] != said:
            self.messages.append(said)
        return step

    def meets(self, outcome: Outcome) -> Action | None:
        """The action in flight ends so; returns the next one."""
        assert self.step.action is not None
        self.local = after(self.local, self.step.action, outcome, now=self.now, rules=RULES)
        self.step = self._next()
        return self.step.action

    def sees(self, found: Container | None) -> Action | None:
        """The engine hurried us: the next look finds this."""
        self.local = msgspec.structs.replace(self.local, sighting=None)
        self.step = self._next()
        assert isinstance(self.step.action, Inspect)
        return self.meets(Inspected(container=found))

    def is_asked_to(self, desired: TaskState) -> Action | None:
        wanted = self.local.task.asked_to(desired)
        self.local = msgspec.structs.replace(self.local, task=wanted)
        self.step = self._next()
        return self.step.action

    def at(self, now: int) -> Action | None:
        self.now = now
        self.step = self._next()
        return self.step.action


def ready_life(**parts: Any) -> Life:
    """A task whose container is being made."""
    life = Life(local(**parts))
    life.meets(NetworksReady(networks=TaskNetworks()))
    return life


def created_life(desired: TaskState = TaskState.RUNNING) -> Life:
    """A task whose container was just made."""
    life = ready_life(desired=desired)
    life.meets(Created(container_id="c1"))
    return life
