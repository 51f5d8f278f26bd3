"""Defines the result of a pass, the limit on its size, and the defaults of the policies.

A *pass* is a function that decides one kind of change for one service.  The control loop runs the
passes in *rounds*, and commits each round as one write.  A pass collects its changes in a
`Portion`, which limits their number per round.  So even a very large service cannot block the
leader for long.

Source of the defaults: swarmkit api/defaults/service.go.
"""

from collections.abc import Iterable

import msgspec

from swarmd.defaults import RESTART_DELAY, STOP_GRACE, UPDATE_PARALLELISM
from swarmd.dispatcher.control.reasons import because
from swarmd.model.reason import Reason
from swarmd.model.spec import SECOND, RestartPolicy, ServiceSpec, UpdateConfig
from swarmd.ports import Timestamp
from swarmd.store.entry import Change

#: A new task waits at least this long for the old one to stop.
OLD_TASK_WAIT = 60 * SECOND
#: A new task waits for the old task's stop grace period plus this margin, if that is longer than
#: `OLD_TASK_WAIT`.
STOP_MARGIN = 10 * SECOND

DEFAULT_RESTART = RestartPolicy()
DEFAULT_UPDATE = UpdateConfig(parallelism=UPDATE_PARALLELISM, max_failure_ratio=0.0)

#: When a pass wants to run again; None if only a change has to wake it.
type Wake = Timestamp | None

#: The most tasks that one pass may change in one round.  That takes about 20 ms, including the
#: store's work.
CHANGE_TASKS = 256


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a pass: what to change now, and when to run again if nothing changes."""

    changes: tuple[Change, ...] = ()
    wake_at: Wake = None
    #: work remains beyond this round's limit: run again at once
    is_unfinished: bool = False
    #: run again when a task of any service has ended
    is_waiting: bool = False


#: The result of a pass that has nothing to change, and need not run again until something changes.
NOTHING = Step()


class Portion:
    """A batch of limited size, which collects the changes of one pass in one round.

    Changes are added for one slot (replica) at a time.  Those for a slot's old and new task stay
    together, so the batch may exceed CHANGE_TASKS by one slot's changes.
    """

    def __init__(self) -> None:
        self._changes: list[Change] = []
        self._was_refused = False

    def takes(self, slot: Iterable[Change], reason: Reason) -> bool:
        """Try to add one slot's changes with their reason, and return whether they were added.

        If the batch is full, nothing is added, and the pass continues in the next round.
        """
        if len(self._changes) >= CHANGE_TASKS:
            self._was_refused = True
            return False
        self._changes.extend(because(reason, slot))
        return True

    def step(self, wake_at: Wake = None) -> Step:
        """Return the collected changes as a `Step`, which is unfinished if `takes` refused any."""
        return Step(changes=tuple(self._changes), wake_at=wake_at, is_unfinished=self._was_refused)


def earliest(*times: Wake) -> Wake:
    """Return the earliest of the times that are not None."""
    return min((time for time in times if time is not None), default=None)


def restart_policy(spec: ServiceSpec) -> RestartPolicy:
    """Return the service's restart policy, or Docker's default: always, after 5 s, without limit."""
    return spec.task_template.restart_policy or DEFAULT_RESTART


def restart_delay(policy: RestartPolicy) -> int:
    """Return the policy's delay, or the default, in nanoseconds."""
    return RESTART_DELAY if policy.delay is None else policy.delay


def stop_grace(spec: ServiceSpec) -> int:
    """Return the nanoseconds between the stop signal and the kill."""
    container = spec.task_template.container_spec
    if container is None or container.stop_grace_period is None:
        return STOP_GRACE
    return container.stop_grace_period


def update_config(spec: ServiceSpec, *, is_rollback: bool) -> UpdateConfig:
    """Return the service's update or rollback config.

    The default is Docker's: one task at a time, pause at the first failure.
    """
    return (spec.rollback_config if is_rollback else spec.update_config) or DEFAULT_UPDATE
