"""Defines what the worker, which does no I/O, asks the agent's loop to do for the tasks."""

import msgspec

from swarmd.agent.actions import Action
from swarmd.model.assignment import StatusUpdate
from swarmd.model.spec import ServiceSpec
from swarmd.ports import Timestamp


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """An action to execute.  Its outcome goes to `Worker.finished` under the same key."""

    #: the task's id, or the id of a container that has no task
    key: str
    action: Action
    #: the task's spec, which names the secrets that the outcome must not quote
    spec: ServiceSpec | None = None


class Work(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `Worker.tick`."""

    orders: tuple[Order, ...] = ()
    #: keys of running actions to cancel
    cancelled: tuple[str, ...] = ()
    #: when to tick again if nothing happens before
    wake_at: Timestamp | None = None
    #: states that tasks have reached since the last tick, for the log
    reached: tuple[StatusUpdate, ...] = ()
    #: whether there may be secrets or configs that no task needs (see `Worker.needs_files`)
    has_leftovers: bool = False
