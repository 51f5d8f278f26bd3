"""Finds the slots that have lost their data or its protection, or may have old data.  Pure.

A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its
volumes.  A *sticky* slot runs only at its home, which a node label, the *home label*, marks.  There
is a *doubt* if the home may not have the newest data.  A *mirror* is a copy of a slot's volumes on
a second node.
"""

from collections.abc import Iterator

from swarmd.dispatcher.scheduler.data_steps import advise_choosing
from swarmd.dispatcher.scheduler.lost_data import (
    advise_recovering,
    choose_restore_command,
    format_slots,
    summarize_loss,
)
from swarmd.dispatcher.scheduler.misplaced_data import (
    advise_on_doubt,
    advise_on_unusable,
    summarize_unusable,
)
from swarmd.dispatcher.scheduler.reverted_data import advise_on_mirror_conflict
from swarmd.dispatcher.scheduler.stateful import label_of
from swarmd.health.problem import CERTAIN, Problem, Topic, of_service
from swarmd.lib.advice import NextStep
from swarmd.model.cluster import from_logical_time
from swarmd.model.deployment.project import is_compose
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.settings import home_service, is_sticky, move_after
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME, home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_returned_host, locate_data
from swarmd.store.homes import homes_of
from swarmd.store.losses import find_newest_copy, keeps_data, parse_slots
from swarmd.store.view import View
from swarmd.store.volume_records import find_current_node
from swarmd.volumes.status import has_lost_owner

_CHOOSE = "Choose which data it goes on with"


def loss_key(label: str) -> str:
    """Return the key of the problem that the slot with this home label has lost its data."""
    return f"loss/{label}"


def doubt_key(label: str) -> str:
    """Return the key of the problem that the slot with this home label may have old data."""
    return f"doubt/{label}"


def find_doubts(view: View) -> Iterator[Problem]:
    """Yield a problem for each sticky slot whose home may have old data, even if its task runs."""
    for service in view.services().values():
        tasks = (
            view.tasks_of(service.id).values() if is_sticky(view.bound_spec(service).labels) else ()
        )
        for slot in sorted({task.slot for task in tasks if task.is_wanted}):
            if advice := advise_on_doubt(view, view.bound_spec(service), slot):
                problem = Problem(
                    key=doubt_key(label_of(view, service, slot)),
                    topic=Topic.LOST_DATA,
                    severity=Severity.CRITICAL,
                    title=f"it is in doubt where the data of {service.name}.{slot} is",
                    cause=advice.cause,
                    command=f"swarmd service explain {service.name}",
                    steps=advice.steps,
                    outlook=_CHOOSE,
                    needs_action=True,
                )
                yield of_service(view, service, problem)


def find_homes_without_data(view: View) -> Iterator[Problem]:
    """Yield the slots that run on their current data, while a label lets them start elsewhere.

    A tool that writes all labels of a node can add such a label without anyone meaning to.
    """
    for record in view.volumes().values():
        current = find_current_node(view, record)
        if current is None or record.condition is Condition.UNCHECKED:
            continue
        for label in record.homes:
            others = [home for home in homes_of(view, label) if home.id != current.id]
            service = view.service_named(home_service(label)) if others else None
            if service and _runs_on(view, service, label, current):
                problem = _describe_other_homes(view, label, current, others)
                yield of_service(view, service, problem)


def _runs_on(view: View, service: Service, label: str, node: Node) -> bool:
    return is_sticky(view.bound_spec(service).labels) and any(
        task.is_wanted and task.node_id == node.id and label_of(view, service, task.slot) == label
        for task in view.tasks_of(service.id).values()
    )


def _describe_other_homes(view: View, label: str, current: Node, others: list[Node]) -> Problem:
    subject = format_slots(list(parse_slots([label])))
    names = " and ".join(home.hostname or home.id for home in others)
    name = current.hostname or current.id
    return Problem(
        key=f"other-home/{label}",
        topic=Topic.LOST_DATA,
        severity=Severity.WARNING,
        title=f"{subject} may start on {names}, without its current data",
        cause=f"that data is on {name}, but a node label gives it a home on {names}",
        command="swarmd volume ls",
        steps=(advise_choosing(view, subject, current, f"keep it on {name} alone"),),
        outlook=_CHOOSE,
        needs_action=True,
    )


def find_mirror_conflicts(view: View) -> Iterator[Problem]:
    """Yield a problem for each slot whose mirror has newer data than its home, running or not."""
    for mirror in view.mirrors().values():
        if advice := advise_on_mirror_conflict(view, mirror.id):
            service = view.service_named(mirror.service)
            cause, steps = advice
            problem = Problem(
                key=doubt_key(mirror.id),
                topic=Topic.LOST_DATA,
                severity=Severity.CRITICAL,
                title=f"{mirror.subject} has older data than its mirror",
                cause=cause,
                command="swarmd volume ps",
                grace=CERTAIN,
                steps=steps,
                outlook=_CHOOSE,
                needs_action=True,
            )
            yield of_service(view, service, problem) if service else problem


def unusable_key(record: VolumeRecord) -> str:
    """The key of the problem with a volume's current copy."""
    return f"volume/{record.id}"


def find_unusable_volumes(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield a problem for each volume whose condition keeps a sticky slot from starting.

    Such a volume is missing, damaged or replaced.  It is reported even if no task is meant to run.
    """
    blocking = [record for record in view.volumes().values() if record.condition.blocks_starts]
    if not blocking:
        return
    homes = set(parse_slots(label for record in blocking for label in record.homes))
    sticky = (s for s in view.services().values() if is_sticky(view.bound_spec(s).labels))
    for service in sticky:
        spec = view.bound_spec(service)
        owner, _ = home_slot(spec.labels, spec.name, 1)
        slots = {*range(1, spec.replicas + 1), *(slot for name, slot in homes if name == owner)}
        for slot in sorted(slots):
            for record in locate_data(view, spec, slot).unusable:
                cause, steps = advise_on_unusable(view, spec, slot, record, now)
                problem = Problem(
                    key=unusable_key(record),
                    topic=Topic.LOST_DATA,
                    severity=Severity.CRITICAL if slot <= spec.replicas else Severity.WARNING,
                    title=summarize_unusable(view, record),
                    cause=cause,
                    command="swarmd volume ls",
                    grace=CERTAIN,
                    steps=steps,
                    needs_action=True,
                )
                yield of_service(view, service, problem)


def find_losses(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield a problem for each slot that has lost its data, until a user restores or accepts it."""
    for loss in view.losses().values():
        service = view.service_named(loss.service)
        slot = (loss.service, loss.slot)
        if service is None or loss.is_accepted or not keeps_data(view, slot):
            continue
        spec = view.scaled_spec(service)
        has_backup = find_newest_copy(view, slot) is not None
        is_expected = move_after(spec.labels) is not None and not has_backup
        is_urgent = loss.slot <= spec.replicas and not is_expected
        needs_restore = has_backup and find_returned_host(view, loss) is None
        explain = f"swarmd service explain {service.name}"
        cause, steps = advise_recovering(view, loss, now)
        problem = Problem(
            key=loss_key(loss.id),
            topic=Topic.LOST_DATA,
            severity=Severity.CRITICAL if is_urgent else Severity.WARNING,
            title=summarize_loss(view, loss),
            cause=cause,
            command=choose_restore_command(view, slot) if needs_restore else explain,
            since=from_logical_time(view.cluster, loss.lost_at),
            grace=CERTAIN,
            steps=steps,
            needs_action=True,
        )
        yield of_service(view, service, problem)


def find_lost_owners(view: View) -> Iterator[Problem]:
    """Yield a problem for each protected service whose data is no longer copied.

    Of the services that share a home, one is the *owner*, whose settings cause the backups and
    mirrors of all.  Those copies stop if the owner is removed or is no longer sticky.
    """
    for service in view.services().values():
        if not has_lost_owner(view, service):
            continue
        spec = view.bound_spec(service)
        stack = spec.labels.get(NAMESPACE_LABEL, service.name)
        if is_compose(spec):
            step = NextStep(f"deploy {stack} again, in its folder", ("swarmd", "up"))
        else:
            step = NextStep("protect it again", ("swarmd", "protect", stack))
        problem = Problem(
            key=f"owner/{service.id}",
            topic=Topic.BACKUP,
            title=f"{service.name} is no longer protected",
            cause=f"{spec.labels[SHARED_HOME]} made its copies, but was removed or is not sticky",
            command=step.command,
            steps=(step,),
            needs_action=True,
        )
        yield of_service(view, service, problem)
