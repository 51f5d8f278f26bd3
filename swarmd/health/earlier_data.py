"""Finds services that run on new volumes, although their earlier data is still there.  Pure.

That happens if volumes are deleted while their backup remains, or if a project's folder is renamed.
Only the user knows whether it was intended, so each problem also says how to keep the new volumes.
A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its
volumes.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from swarmd.health.hosts import node_key
from swarmd.health.problem import DAY, SLOW, Problem, Topic, of_service, stack_of
from swarmd.health.upkeep import advise_choosing_data, advise_on_other_users, last_backup_key
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.project import is_compose
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP, home_service
from swarmd.model.spec import SECOND
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.ports import Timestamp
from swarmd.stacks.content import revisions
from swarmd.store.view import View
from swarmd.store.volume_records import find_current_node, list_kept_names
from swarmd.volumes.former_names import is_readable
from swarmd.volumes.recovery import find_earlier_backup
from swarmd.volumes.repository import location_of
from swarmd.volumes.slots import bound_slots
from swarmd.wire.times import rfc3339

#: For this long, a new project is reported as a possible rename.  The report ends by itself,
#: because the user may want to keep the data of both projects.
_RENAME_DOUBT = 7 * DAY


class EarlierBackup(NamedTuple):
    """A slot's last backup, from before its present volumes were made."""

    service: Service
    #: the slot's name, such as db.1
    subject: str
    home: Node
    at: Timestamp
    #: what to say after the time of the backup
    remark: str
    steps: Sequence[NextStep]


def list_earlier_backups(view: View) -> Iterator[EarlierBackup]:
    """Yield the backups that outlived their volumes, as after `down --volumes` and `up`."""
    if not location_of(view):
        return
    for service, slot, home in bound_slots(view):
        backup = find_earlier_backup(view, service, slot, home)
        if backup is None or not is_readable(view, service, slot, backup):
            continue
        spec = view.spec(service)
        if slot <= max(1, spec.replicas, view.scaled_spec(service).replicas):
            subject = f"{service.name}.{slot}"
            remark = "before its present volumes"
            unprotected = ""
            if not spec.labels.get(BACKUP):
                remark += ", and no further one is scheduled"
                unprotected = stack_of(view, service) or service.name
            first = advise_on_other_users(view, service, slot, home)
            steps = (
                (first,)
                if first
                else advise_choosing_data(view, service, slot, backup, unprotected)
            )
            yield EarlierBackup(service, subject, home, backup.at, remark, steps)


def find_earlier_backups(view: View) -> Iterator[Problem]:
    """Yield a problem for each of `list_earlier_backups`, until a restore or the next backup."""
    for backup in list_earlier_backups(view):
        time = rfc3339(backup.at - backup.at % SECOND)
        problem = Problem(
            key=last_backup_key(backup.subject),
            topic=Topic.BACKUP,
            title=f"{backup.subject} may lack the data of its last backup",
            cause=f"That backup was made at {time}, {backup.remark}",
            command=f"swarmd volume backups {backup.subject}",
            grace=SLOW,
            follows=node_key(backup.home.id),
            steps=backup.steps,
            outlook="Choose which data it keeps",
            needs_action=True,
        )
        yield of_service(view, backup.service, problem)


def find_renamed_projects(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield a problem for each new project with the services and volumes of one that is down."""
    oldest = (next(iter(history.values())) for history in view.stacks().values() if history)
    first_deployed_at = {
        revision.stack: revision.created_at
        for revision in oldest
        if revision.number == 1 and now - revision.created_at < _RENAME_DOUBT
    }
    if not first_deployed_at:
        return
    records: dict[str, list[VolumeRecord]] = {}
    for record in view.volumes().values():
        if record.stack and record.name.startswith(f"{record.stack}_"):
            records.setdefault(record.stack, []).append(record)
    removed = sorted(stack for stack in records if not view.services_in(stack))
    for stack in sorted(first_deployed_at.keys() & records.keys()):
        is_project = any(is_compose(view.spec(service)) for service in view.services_in(stack))
        if not is_project or stack in view.expiries():
            continue
        for former in removed:
            was_down = all(
                past.created_at <= first_deployed_at[stack] for past in revisions(view, former)
            )
            if was_down and (
                unused_volumes := _match_volumes(view, records[stack], records[former])
            ):
                yield _describe_rename(stack, former, unused_volumes, first_deployed_at[stack])


def _match_volumes(
    view: View, new_records: Sequence[VolumeRecord], others: Sequence[VolumeRecord]
) -> list[str]:
    """Return the names of the other stack's volumes that the new stack may have replaced.

    The result is empty unless each new volume has an older counterpart with the same short name,
    and no service mounts any of those.
    """
    other_records = {
        _identify(record): record
        for record in others
        if record.condition is Condition.STAMPED and find_current_node(view, record)
    }
    names = set()
    for record in new_records:
        counterpart = other_records.get(_identify(record))
        if counterpart is None or counterpart.generation > record.generation:
            return []
        names.add(counterpart.name)
    specs = map(view.spec, view.services().values())
    is_mounted = any(not names.isdisjoint(list_kept_names(view, spec, 1, None)) for spec in specs)
    return [] if is_mounted else sorted(names)


def _identify(record: VolumeRecord) -> tuple[str, str]:
    """Return the names that a project's file has for the volume, and for the owner of its home."""
    prefix = f"{record.stack}_"
    owner = home_service(record.homes[-1]) if record.homes else ""
    return record.name.removeprefix(prefix), owner.removeprefix(prefix)


def _describe_rename(stack: str, former: str, volumes: Sequence[str], since: Timestamp) -> Problem:
    """Describe a project that may have been renamed.

    The problem has no stack, because a caller who is limited to one of the two stacks must not
    learn of the other.
    """
    go_back = NextStep(
        f"return to that data, if {stack} is {former} in a renamed folder",
        ("swarmd", "-p", stack, "down"),
        f"{stack} stops, and what it has written stays behind in its own volumes",
        loses_data=True,
        then=(
            NextStep(f"add `name: {former}` to the top of its Compose file"),
            NextStep("deploy it from its folder", ("swarmd", "up")),
        ),
    )
    delete = NextStep(
        f"delete the data of {former}, only if nobody needs it any more",
        ("swarmd", "volume", "rm", "--force", *volumes),
        "that cannot be undone",
        loses_data=True,
        needs_administrator=True,
    )
    return Problem(
        key=f"renamed/{stack}/{former}",
        topic=Topic.LOST_DATA,
        title=f"{stack} runs on new volumes, while the data of {former} lies unused",
        cause=f"A project is named after its folder, and {former} had the same volumes: "
        f"{', '.join(volumes)}. If they are two projects, do nothing: this is listed for a week",
        command="swarmd volume ls",
        since=since,
        grace=None,
        steps=(go_back, delete),
    )
