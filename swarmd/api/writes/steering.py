"""Decides the writes that pause, resume, promote or abort an update, or stop or start a service.

A canary is an update that replaces only a share of the tasks, and then waits. Promoting it updates
the other tasks too, and aborting it returns to the last version that worked.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from swarmd.api.cluster import Decide
from swarmd.dispatcher.control.rollback import go_back, obstacle
from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.dispatcher.control.versions import canary_share, way_back
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.sameness import is_equivalent
from swarmd.model.service import ABORTED, Awaited, Order, Service, UpdateState, UpdateStatus
from swarmd.model.settings import is_one_off
from swarmd.ports import Timestamp
from swarmd.stacks.guard import mark_migrated_versions
from swarmd.stacks.stopped import find_stopped_servers
from swarmd.store.entry import Change, PutService, PutSpec
from swarmd.store.find import find_service
from swarmd.store.sequencer import check_version
from swarmd.store.view import View


def _pause(_view: View, service: Service, _now: Timestamp) -> list[Change]:
    status = service.update_status
    if status is None or not status.state.is_under_way:
        raise PreconditionError(f"service {service.name} has no update under way to pause")
    message = f"paused by a user until `swarmd service resume {service.name}`"
    return [
        with_status(service, replace(status, awaits=Awaited.RESUME, message=message, trial=None))
    ]


def _resume(view: View, service: Service, now: Timestamp) -> list[Change]:
    status = service.update_status
    if status and status.state.is_paused:  # the update has failed, and is judged anew
        is_rollback = status.state.is_rollback
        state = UpdateState.ROLLBACK_STARTED if is_rollback else UpdateState.UPDATING
        failure = status.failure if is_rollback else None
        status = UpdateStatus(state=state, started_at=now, failure=failure)
    elif status and status.awaits in (Awaited.PROMOTION, Awaited.VERDICT):
        raise PreconditionError(f"service {service.name} is not paused: its {status.message}")
    elif not (status and status.awaits):
        raise PreconditionError(f"service {service.name} has no paused update to resume")
    changes = [with_status(service, _resume_status(status, "resumed", now))]
    if (current := view.current(service)).answers:
        changes.append(PutSpec(record=replace(current, answers=current.answers.retry())))
    return changes


def _promote(view: View, service: Service, now: Timestamp) -> list[Change]:
    name = service.name
    status = service.update_status
    if canary_share(view, service) is None:
        raise PreconditionError(
            f"service {name} has no canary. To start one: "
            f"swarmd service update --canary 10% --image IMAGE {name}"
        )
    if status and status.state.is_paused:
        raise PreconditionError(f"the canary of {name} has failed").with_steps(
            _advise_aborting(service),
            NextStep("try it again", ("swarmd", "service", "resume", name)),
        )
    return promoted(view, service, status, now, "canary promoted")


def _advise_aborting(service: Service) -> NextStep:
    args = ("swarmd", "service", "abort", service.name)
    return NextStep("take the canary back", args, "its tasks return to the former version")


def promoted(
    view: View, service: Service, status: UpdateStatus | None, now: Timestamp, message: str
) -> list[Change]:
    """Return the changes that promote a canary."""
    spec = view.spec(service)
    # Scaling or changing the canary's share makes further versions with the same tasks.
    equivalent_versions = [
        stored for stored in view.specs_of(service.id).values() if is_equivalent(stored.spec, spec)
    ]
    changes: list[Change] = [
        PutSpec(record=replace(stored, is_promoted=True)) for stored in equivalent_versions
    ]
    if status and status.state.is_under_way:
        changes.append(with_status(service, _resume_status(status, message, now)))
    return changes


def _abort(view: View, service: Service, now: Timestamp) -> list[Change]:
    status = service.update_status
    is_open = status and status.state in (UpdateState.UPDATING, UpdateState.PAUSED)
    if not is_open and canary_share(view, service) is None:
        cause = f"service {service.name} has no canary or unfinished update to abort"
        args = ("swarmd", "service", "rollback", service.name)
        raise PreconditionError(cause).with_steps(
            NextStep("return to its previous spec", args, "it undoes the last update")
        )
    return aborted(view, service, status, now, "update aborted")


def aborted(
    view: View, service: Service, status: UpdateStatus | None, now: Timestamp, message: str
) -> list[Change]:
    """Return the changes that restore the last good version.  Raises PreconditionError."""
    target = way_back(view, service)
    if reason := obstacle(view, service, target):
        raise PreconditionError(f"service {service.name} cannot be rolled back: {reason}")
    assert target is not None
    # An abort counts as a failure, so a deployment that waits for this update fails with it.
    versions, rolled_back = go_back(view, service, target, now, message=message, is_manual=False)
    assert rolled_back.update_status is not None, "only a job has none"
    failure = (status and status.failure) or ABORTED
    trial = status.trial if status else None
    return [
        *versions,
        with_status(rolled_back, replace(rolled_back.update_status, failure=failure, trial=trial)),
    ]


def _give_order(order: Order, view: View, service: Service, _now: Timestamp) -> list[Change]:
    """Return the changes that ask the leader to stop, start or restart the service's tasks."""
    if order is not Order.START and canary_share(view, service) is not None:
        promote = ("swarmd", "service", "promote", service.name)
        raise PreconditionError(f"service {service.name} has a canary").with_steps(
            _advise_aborting(service),
            NextStep("promote it first", promote, "all tasks get the new version"),
        )
    if service.order is order or (service.order, order) == (Order.RESTART, Order.START):
        return []
    starts_one_off = order is Order.START and is_one_off(view.spec(service).labels)
    migration_marks = mark_migrated_versions(view, view.current(service)) if starts_one_off else ()
    return [*migration_marks, PutService(record=replace(service, order=order))]


def _resume_status(status: UpdateStatus, message: str, now: Timestamp) -> UpdateStatus:
    return replace(status, awaits=None, resumed_at=now, message=message)


def with_status(service: Service, status: UpdateStatus) -> Change:
    """Return the change that gives a service this status."""
    return PutService(record=replace(service, update_status=status))


VERBS: Mapping[str, Callable[[View, Service, Timestamp], list[Change]]] = {
    "pause": _pause,
    "resume": _resume,
    "promote": _promote,
    "abort": _abort,
    "stop": partial(_give_order, Order.STOP),
    "start": partial(_give_order, Order.START),
    "restart": partial(_give_order, Order.RESTART),
}


def steer(verb: str, reference: str, version: int | None = None) -> Decide:
    """Return the write for one of the `VERBS`.

    If `version` is given, the write is refused when the spec has changed since that version.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service = find_service(view, reference)
        if version is not None:
            check_version(view, service.seen_version, version)
        return VERBS[verb](view, service, now)

    return decide


def start_server(reference: str) -> Decide:
    """The write that starts a server's stopped replicas, unless an update is to replace them."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service = find_service(view, reference)
        stopped = find_stopped_servers(view, service, now)
        if not (stopped and all(map(Cleanliness(view, service).is_clean, stopped))):
            return ()
        return _give_order(Order.START, view, service, now)

    return decide
