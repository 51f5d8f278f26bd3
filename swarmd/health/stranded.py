"""Predicts what becomes of the slots of a host that is down, and whether to act.  Pure.

A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its
volumes.  A slot *fails over* if the swarm restores its data on another node by itself.  The home of
such a slot may run it only while it has a *lease*, a permission that the managers keep renewing.
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from swarmd.dispatcher.scheduler.data_steps import (
    advise_reaching,
    advise_starting_empty,
    advise_unbinding,
)
from swarmd.dispatcher.scheduler.lost_data import advise_restoring, format_slots
from swarmd.dispatcher.scheduler.reverted_data import find_mirror_conflict
from swarmd.lib.advice import Advice, NextStep, merge_steps
from swarmd.lib.golang import duration_text
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import STICKY, home_label
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.store.data_location import is_lost
from swarmd.store.losses import Slot
from swarmd.store.view import View
from swarmd.volumes.empty_start import can_start_empty
from swarmd.volumes.failover import find_restore
from swarmd.volumes.lookups import homes_of, name_of
from swarmd.volumes.pins import advise_on_pin
from swarmd.volumes.recovery import Method, forecast_recovery
from swarmd.volumes.slots import is_home_serving

#: A lease counts as just renewed for this long. That is longer than the time between two renewals
#: of a short lease.
_RELAY_INTERVAL = 15 * SECOND
_MAX_NAMES = 3


class _Course(Enum):
    FAILS_OVER = auto()
    IS_RESTORED = auto()
    STARTS_EMPTY = auto()
    #: The slot keeps running: its home does not reach the leader, but reaches another manager.
    RUNS_ON = auto()
    WAITS = auto()


class _Prospect(NamedTuple):
    """What becomes of one slot."""

    slot: Slot
    course: _Course
    #: nanoseconds until its fail-over begins
    time_left: int = 0
    #: Whether the forecast has found a reason why the fail-over may not work.
    is_at_risk: bool = False

    @property
    def is_coming_back(self) -> bool:
        return self.course in (_Course.FAILS_OVER, _Course.IS_RESTORED, _Course.STARTS_EMPTY)


class Outlook(NamedTuple):
    """What becomes of some slots of one host."""

    #: A sentence such as "db fails over in 25s". It names the slots even if the advice hides them.
    text: str
    needs_action: bool
    advice: Advice
    #: True if some slots will start on another node by themselves. Removing the node that is down
    #: could prevent that.
    is_any_coming_back: bool
    #: True if some slots run nowhere until the host returns, or a user acts.
    is_any_waiting: bool

    def __str__(self) -> str:
        if not self.needs_action:
            return f"{self.text}; you need not do anything"
        remarks, (_, *restores) = self.advice  # the text ends with the first step
        return str(Advice(". ".join(filter(None, (self.text, remarks))), restores))


def is_relayed(home: Node, now: Timestamp) -> bool:
    """Return whether another manager has just renewed the leases of a node that is marked down."""
    return 0 <= now - home.status.renewed_at < _RELAY_INTERVAL


def is_coming_back(view: View, slot: Slot, home: Node, now: Timestamp) -> bool:
    """Return whether a slot whose home is down starts elsewhere without a command."""
    return _predict(view, slot, home, now).is_coming_back


def awaits_decision(view: View, slot: Slot, now: Timestamp) -> bool:
    """Return whether a slot waits for a home that is down, so that a user may start it empty."""
    service = view.service_named(slot[0])
    homes = homes_of(view, *slot)
    if service is None or len(homes) != 1 or not is_lost(view, slot):
        return False
    if find_mirror_conflict(view, home_label(*slot)):
        return False  # the advice on that conflict means something else by accepting the loss
    is_waiting = _predict(view, slot, homes[0], now).course is _Course.WAITS
    return is_waiting and can_start_empty(view) and not is_home_serving(view, service, slot[1])


def advise_on_waiting(
    view: View, service: Service, slots: Sequence[Slot], home: Node, now: Timestamp
) -> Advice | None:
    """Advise on those of a service's slots that wait for this home, or return None if none does."""
    waiting = [
        slot
        for slot in slots
        if homes_of(view, *slot) == [home] and awaits_decision(view, slot, now)
    ]
    if not waiting:
        return None
    remarks, steps = assess_slots(view, waiting, home, now).advice
    clauses = [
        f"waiting for {name_of(home)}, which has the data of {format_slots(waiting)}",
        remarks,
    ]
    owner_name, number = waiting[0]
    owner = view.service_named(owner_name)
    if owner and (pin := advise_on_pin(view, owner, number, home)):
        clauses.append(pin.cause)
        steps = (*steps, *pin.steps)
    elif STICKY not in view.spec(service).labels:
        steps = (*steps, advise_unbinding(service.name))
    return Advice("; ".join(filter(None, clauses)), merge_steps(steps))


def assess_slots(
    view: View, slots: Sequence[Slot], home: Node, now: Timestamp, *, hides_names: bool = False
) -> Outlook:
    """Predict what becomes of the slots, and advise how to go on with those that would wait.

    `hides_names` has the same meaning as in `advise_restoring`.  It leaves out the empty starts.
    """
    prospects = [_predict(view, slot, home, now) for slot in slots]
    waiting = [prospect.slot for prospect in prospects if prospect.course is _Course.WAITS]
    condition = f", if {name_of(home)} is lost for good"
    remarks, restores = advise_restoring(
        view, waiting, now, condition=condition, hides_names=hides_names
    )
    clauses = [
        _describe_course(view, course, group)
        for course in _Course
        if (group := [prospect for prospect in prospects if prospect.course is course])
    ]
    text = ", and ".join(clauses)
    if all(prospect.is_coming_back for prospect in prospects):
        subject = format_slots(slots, hides_names=hides_names)
        first_step = NextStep(f"wait until {subject} {'runs' if len(slots) == 1 else 'run'} again")
        needs_action = any(prospect.is_at_risk for prospect in prospects)
        if needs_action:
            text += ", but may not come back; start that host again if you can"
    elif waiting:
        first_step = advise_reaching(home)
        needs_action = True
        text += "; start that host again"
        text += ", and restore the data only if it is lost for good" if restores else ""
    else:
        first_step = NextStep(f"mend the network between {name_of(home)} and the leader")
        needs_action = True
        text += "; mend the network between it and the leader"
    is_any_coming_back = any(prospect.is_coming_back for prospect in prospects)
    undecided = [slot for slot in waiting if awaits_decision(view, slot, now)]
    steps = [first_step, *restores]
    if not hides_names:
        steps += (advise_starting_empty(format_slots([slot]), name_of(home)) for slot in undecided)
    return Outlook(text, needs_action, Advice(remarks, steps), is_any_coming_back, bool(undecided))


def _predict(view: View, slot: Slot, home: Node, now: Timestamp) -> _Prospect:
    name, number = slot
    service = view.service_named(name)
    if service is None:
        return _Prospect(slot, _Course.WAITS)
    restore = find_restore(view, service, number, home)
    if restore and not (restore.is_failover or restore.has_ended):
        return _Prospect(
            slot, _Course.STARTS_EMPTY if restore.starts_empty else _Course.IS_RESTORED
        )
    recovery = forecast_recovery(view, service, number, home, now)
    if recovery.method is not Method.FAILOVER or (restore and restore.failure):
        return _Prospect(slot, _Course.WAITS)
    if restore is None and is_relayed(home, now):
        return _Prospect(slot, _Course.RUNS_ON)
    time_left = 0 if restore else max(home.status.since + recovery.delay - now, 0)
    return _Prospect(slot, _Course.FAILS_OVER, time_left, is_at_risk=bool(recovery.risk))


def _describe_course(view: View, course: _Course, prospects: Sequence[_Prospect]) -> str:
    seconds = max(prospect.time_left for prospect in prospects) // SECOND
    if course is _Course.FAILS_OVER and seconds:
        delay = duration_text(seconds * SECOND)
        singular = f"fails over in {delay}"
        plural = f"fail over in {delay}"
    else:
        singular, plural = {
            _Course.FAILS_OVER: ("is failing over", "are failing over"),
            _Course.IS_RESTORED: ("is being restored", "are being restored"),
            _Course.STARTS_EMPTY: ("is starting empty elsewhere", "are starting empty elsewhere"),
            _Course.RUNS_ON: ("keeps running there", "keep running there"),
            _Course.WAITS: ("waits for it", "wait for it"),
        }[course]
    names = ", ".join(_name_slot(view, prospect.slot) for prospect in prospects[:_MAX_NAMES])
    if others := prospects[_MAX_NAMES:]:
        names += f" and {len(others)} more"
    return f"{names} {singular if len(prospects) == 1 else plural}"


def _name_slot(view: View, slot: Slot) -> str:
    """Return the slot's name, or just the service's if it has only one replica."""
    name, number = slot
    service = view.service_named(name)
    is_only = service is not None and number == view.scaled_spec(service).replicas == 1
    return name if is_only else format_slots([slot])
