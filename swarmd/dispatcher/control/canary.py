"""Starts and stops canaries: tasks of a new version that run beside the old ones until promoted.

A canary is the new task of a start-first update, whose predecessor is not stopped yet.  So
promoting the canaries lets the update go on, and aborting is a rollback that finds the old tasks
still running.  `versions.canary_share` says which versions are canaries.

A *slot* is one replica, and a *quiet* slot is in a steady state with a single task.  A task is
*clean* if it is up to date with the spec (see `slots`).
"""

from collections.abc import Iterator
from itertools import chain

from msgspec.structs import replace

from swarmd.dispatcher.control.outdated import Work
from swarmd.dispatcher.control.restart import is_lost
from swarmd.dispatcher.control.slots import Cleanliness, alone, new_task, roster
from swarmd.dispatcher.control.step import NOTHING, Portion, Step
from swarmd.dispatcher.control.versions import canary_count, canary_shares
from swarmd.lib.golang import duration_text
from swarmd.model.reason import Cause, Reason
from swarmd.model.routing.routes import CANARY_VERDICT
from swarmd.model.service import Awaited, Service, UpdateStatus
from swarmd.model.settings import value
from swarmd.model.task import Task, TaskState
from swarmd.ports import Timestamp
from swarmd.store.entry import PatchTask, PutTask
from swarmd.store.view import View


def start_canaries(view: View, service: Service, share: int, work: Work, now: Timestamp) -> Step:
    """Start all missing canaries at once, since they displace no task."""
    cleanliness = Cleanliness(view, service)
    service_roster = roster(view, service)
    wanted_tasks = chain(
        service_roster.quiet_tasks(), *(slot.wanted for slot in service_roster.slots.values())
    )
    started_slots = {task.slot for task in wanted_tasks if cleanliness.is_clean(task)}
    missing_count = canary_count(share, view.scaled_spec(service).replicas) - len(started_slots)
    free_slots = [
        slot.number
        for slot in chain(map(alone, work.quiet), work.slots)
        if len(slot.wanted) == 1 and not is_lost(view, slot.wanted[0])
    ]
    batch = Portion()
    for number in free_slots[: max(0, missing_count)]:
        task = new_task(view, service, now, slot=number)
        if not batch.takes([PutTask(record=task)], Reason(Cause.CANARY)):
            break
    return batch.step()


def awaiting(view: View, service: Service, status: UpdateStatus, share: int) -> UpdateStatus:
    """Return the status of an update whose canaries work, which says what the update awaits next.

    If the service has asked for an automatic verdict on the canaries' traffic, the update awaits
    that verdict.  Otherwise, or if the verdict is overdue, a user has to promote or abort them.
    """
    verdict_period = value(view.spec(service).labels, CANARY_VERDICT)
    awaits = Awaited.PROMOTION
    commands = f"`swarmd service promote {service.name}` or `abort`"
    message = f"canary gets {share}% of connections until {commands}"
    if verdict_period and status.trial and status.trial.is_overdue:
        message = (
            f"canary has too little traffic or evidence for a verdict, and gets {share}% until it "
            f"has enough, or until {commands}"
        )
    elif verdict_period:
        awaits = Awaited.VERDICT
        duration = duration_text(verdict_period)
        message = f"canary gets {share}% of requests for {duration}, until its verdict"
    return replace(status, awaits=awaits, message=message, is_held=False)


def stop_canaries(view: View, service: Service, _now: Timestamp) -> Step:
    """Stop the canaries that have failed or were superseded, and those that hinder a drain."""
    if not canary_shares(view, service):
        return NOTHING
    batch = Portion()
    for task, detail in _find_canaries_to_stop(view, service):
        stop = PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        if not batch.takes([stop], Reason(Cause.CANARY_ENDED, detail)):
            break
    return batch.step()


def _find_canaries_to_stop(view: View, service: Service) -> Iterator[tuple[Task, str]]:
    shares = canary_shares(view, service)
    cleanliness = Cleanliness(view, service)
    status = service.update_status
    for slot in roster(view, service).slots.values():
        old_tasks = [task for task in slot.wanted if task.spec_version not in shares]
        if not old_tasks:
            continue
        for task in slot.wanted:
            if task.spec_version not in shares:
                continue
            if not cleanliness.is_clean(task):
                yield task, "another version took its place"
            elif status and status.state.is_paused:
                yield task, "its update failed"
            elif any(old_task.is_running and is_lost(view, old_task) for old_task in old_tasks):
                # `drain` moves a task without a gap only if its slot has one version.
                yield task, "the old task of its slot had to move"
