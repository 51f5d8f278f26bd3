"""Slots that have lost their data or their copies, or may have old data.  Pure."""

from collections.abc import Iterator

from swarmd.dispatcher.scheduler.lost_data import (
    advise_on_loss,
    choose_restore_command,
    format_age,
    format_slots,
    summarize_loss,
)
from swarmd.dispatcher.scheduler.misplaced_data import describe_unusable
from swarmd.dispatcher.scheduler.reverted_data import find_mirror_conflict
from swarmd.dispatcher.scheduler.stateful import doubt, label_of
from swarmd.health.data_steps import (
    advise_accepting,
    advise_restoring,
    advise_restoring_copy,
    advise_taking_mirror,
)
from swarmd.health.problem import CERTAIN, Problem, Topic, of_service
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.printable import quote_word
from swarmd.model.cluster import from_logical_time
from swarmd.model.deployment.project import is_compose
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.receiver import Severity
from swarmd.model.settings import is_sticky, move_after
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME, home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_left_copies, find_returned_host, locate_data
from swarmd.store.losses import Slot, find_newest_copy, keeps_data, parse_slots
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.volumes.status import has_lost_owner

_CHOOSE = "Choose which data it goes on with"


def loss_key(label: str) -> str:
    """The key of the loss of the slot with this home label."""
    return f"loss/{label}"


def doubt_key(label: str) -> str:
    """The key of the doubt about the slot with this home label."""
    return f"doubt/{label}"


def find_doubts(view: View) -> Iterator[Problem]:
    """Sticky slots whose home may have old data, even if their tasks run."""
    for service in view.services().values():
        tasks = view.tasks_of(service.id).values() if is_sticky(view.spec(service).labels) else ()
        for slot in sorted({task.slot for task in tasks if task.is_wanted}):
            if cause := doubt(view, service, slot):
                problem = Problem(
                    key=doubt_key(label_of(view, service, slot)),
                    topic=Topic.LOST_DATA,
                    severity=Severity.CRITICAL,
                    title=f"it is in doubt where the data of {service.name}.{slot} is",
                    cause=cause,
                    command=f"swarmd service explain {service.name}",
                    outlook=_CHOOSE,
                    needs_action=True,
                )
                yield of_service(view, service, problem)


def find_mirror_conflicts(view: View) -> Iterator[Problem]:
    """Slots whose home lacks writes that their mirror has, even if no task is meant to run."""
    for mirror in view.mirrors().values():
        if find_mirror_conflict(view, mirror.id):
            service = view.service_named(mirror.service)
            cause, steps = _advise_on_conflict(view, mirror)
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


def _advise_on_conflict(view: View, mirror: Mirror) -> Advice:
    assert mirror.copy  # a conflict has one
    home = name_of(view.nodes()[mirror.source])
    other = name_of(view.nodes()[mirror.copy.node_id])
    cause = (
        f"the disk of {home} was reverted, and lacks writes that the mirror's copy of "
        f"{format_age(mirror.copy.at, None)} on {other} has"
    )
    restore = advise_taking_mirror(mirror.subject, f"the data on {home} becomes an old copy")
    if view.service_named(mirror.service) is None:
        restore = restore._replace(purpose=f"{restore.purpose}, once the service is deployed again")
    accept = advise_accepting(
        mirror.subject, f"stay with the data on {home}", "the mirror's writes become an old copy"
    )
    return Advice(cause, (restore, accept))


def unusable_key(record: VolumeRecord) -> str:
    """The key of the problem with a volume's current copy."""
    return f"volume/{record.id}"


def find_unusable_volumes(view: View, now: Timestamp) -> Iterator[Problem]:
    """Volumes of sticky slots that are gone or cannot be told, even if no task is meant to run."""
    blocking = [record for record in view.volumes().values() if record.condition.blocks_starts]
    if not blocking:
        return
    homes = set(parse_slots(label for record in blocking for label in record.homes))
    sticky = (s for s in view.services().values() if is_sticky(view.spec(s).labels))
    for service in sticky:
        spec = view.spec(service)
        owner, _ = home_slot(spec.labels, spec.name, 1)
        slots = {*range(1, spec.replicas + 1), *(slot for name, slot in homes if name == owner)}
        for slot in sorted(slots):
            for record in locate_data(view, spec, slot).unusable:
                title, remedies = describe_unusable(view, spec, slot, record, now)
                steps = _list_restore_steps(
                    view, home_slot(spec.labels, spec.name, slot), record, now
                )
                problem = Problem(
                    key=unusable_key(record),
                    topic=Topic.LOST_DATA,
                    severity=Severity.CRITICAL if slot <= spec.replicas else Severity.WARNING,
                    title=title,
                    cause="" if steps else remedies,
                    command="swarmd volume ls",
                    grace=CERTAIN,
                    steps=steps,
                    needs_action=True,
                )
                yield of_service(view, service, problem)


def _list_restore_steps(
    view: View, slot: Slot, record: VolumeRecord, now: Timestamp
) -> tuple[NextStep, ...]:
    """The steps for a volume that was removed from its node, if the slot has a copy."""
    is_removed = record.condition is Condition.MISSING and view.node(record.node_id) is not None
    copy = find_newest_copy(view, slot) if is_removed else None
    if copy is None:
        return ()
    accept = advise_accepting(format_slots([slot]), "go on without that data")
    return advise_restoring_copy(slot, copy, now), accept


def find_losses(view: View, now: Timestamp) -> Iterator[Problem]:
    """Slots that await their restore, or go on without their data, until a user decides."""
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
        cause, steps = _advise_on_loss(view, loss, now)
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


def _advise_on_loss(view: View, loss: Loss, now: Timestamp) -> Advice:
    """The way back to a copy on a host takes several commands, which only the scheduler's text has."""
    slot = (loss.service, loss.slot)
    has_only_old_copies = not find_newest_copy(view, slot) and find_left_copies(view, slot)
    if has_only_old_copies or find_returned_host(view, loss):
        return Advice(advise_on_loss(view, loss, now))
    cause, restores = advise_restoring(view, [slot], now)
    return Advice(cause, (*restores, advise_accepting(loss.subject, "go on without the lost data")))


def find_lost_owners(view: View) -> Iterator[Problem]:
    """Protected services that get no copies, because the owner of their home has made those."""
    for service in view.services().values():
        if not has_lost_owner(view, service):
            continue
        spec = view.spec(service)
        stack = quote_word(spec.labels.get(NAMESPACE_LABEL, service.name))
        problem = Problem(
            key=f"owner/{service.id}",
            topic=Topic.BACKUP,
            title=f"{service.name} is no longer protected",
            cause=f"{spec.labels[SHARED_HOME]} made its copies, but was removed or is not sticky",
            command=f"swarmd up    # in the folder of {stack}"
            if is_compose(spec)
            else f"swarmd protect {stack}",
            needs_action=True,
        )
        yield of_service(view, service, problem)
