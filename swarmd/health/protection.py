"""How well each service's data is protected now, by its copies and not by its settings.  Pure."""

import contextlib
from collections.abc import Iterator
from enum import StrEnum

import msgspec

from swarmd.errors import PreconditionError
from swarmd.model.cluster import to_logical_time
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP, failover_max_loss, home_label, is_one_off
from swarmd.model.spec import Mount
from swarmd.model.storage.coverage import list_data_mounts, list_dumped_mounts, list_uncopied_mounts
from swarmd.model.storage.operation import Action, Backup, Phase, operation_id
from swarmd.model.storage.volumes import home_slot
from swarmd.model.storage.writers import is_system_path
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.volumes.failover import find_fence, forecast
from swarmd.volumes.repository import last_good
from swarmd.volumes.slots import bound_slots, list_read_only_volumes, slot_volumes
from swarmd.volumes.status import overdue


class Level(StrEnum):
    """From the worst to the best."""

    #: some of the data is in no backup
    UNSAVED = "unsaved"
    #: its last backup has failed or is overdue, or none is scheduled
    AGEING = "ageing"
    #: a dead host needs a restore by hand
    SAVED = "saved"
    PROTECTED = "protected"


class Protection(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """That of a service's worst slot, as the API returns it."""

    service: str
    stack: str
    level: Level
    #: why the level is not higher
    reason: str


def list_protections(view: View, now: Timestamp) -> Iterator[Protection]:
    """One for each service that writes to a volume or to a directory of its host."""
    homes: dict[str, list[tuple[Service, int, Node]]] = {}
    for owner, slot, node in bound_slots(view):
        if slot <= max(1, view.spec(owner).replicas, view.scaled_spec(owner).replicas):
            homes.setdefault(owner.name, []).append((owner, slot, node))
    for spec in map(view.spec, view.services().values()):
        if is_one_off(spec.labels) or all(map(_is_of_system, list_data_mounts(spec))):
            continue
        owner_name = home_slot(spec.labels, spec.name, 1)[0]
        verdicts = [_judge(view, *home, now) for home in homes.get(owner_name, ())]
        verdicts = verdicts or [(Level.UNSAVED, "it has no backup")]
        verdicts += [
            (Level.UNSAVED, f"backups leave out {mount.target}, which is no named local volume")
            for mount in list_uncopied_mounts(spec)
            if not (_is_of_system(mount) or mount in list_dumped_mounts(spec))
        ]
        level, reason = min(verdicts, key=lambda verdict: list(Level).index(verdict[0]))
        stack = spec.labels.get(NAMESPACE_LABEL, "")
        yield Protection(service=spec.name, stack=stack, level=level, reason=reason)


def _is_of_system(mount: Mount) -> bool:
    return mount.type == "bind" and is_system_path(mount.source)


def _judge(
    view: View, service: Service, slot: int, home: Node, now: Timestamp
) -> tuple[Level, str]:
    operation = view.operations().get(operation_id(service.name, slot, Action.BACKUP))
    if not (operation and (backup := last_good(view, operation))):
        return Level.UNSAVED, "it has no backup"
    with contextlib.suppress(PreconditionError):  # `list_uncopied_mounts` has such a volume
        volumes = slot_volumes(view, service, slot, home, writable_only=True, skip_binds=True)
        if missing := {volume.name for volume in volumes} - {*backup.filled, *backup.empty}:
            return Level.UNSAVED, f"its last backup lacks volume {min(missing)}"
    if doubt := _find_doubt(view, service, slot, backup):
        return Level.UNSAVED, doubt
    if operation.failure or overdue(operation, now):
        return (
            Level.AGEING,
            f"its last backup {'has failed' if operation.failure else 'is overdue'}",
        )
    if not view.spec(service).labels.get(BACKUP):
        return Level.AGEING, "no further backup is scheduled"
    obstacle = _explain_exposure(view, service, slot, home, now)
    return Level.SAVED if obstacle else Level.PROTECTED, obstacle


def _find_doubt(view: View, service: Service, slot: int, backup: Backup) -> str:
    """Why the last backup may not bring the data back."""
    trial, prune = (
        view.operations().get(operation_id(service.name, slot, action))
        for action in (Action.TRIAL, Action.PRUNE)
    )
    if prune and prune.has_found_damage and prune.phase is not Phase.DONE:
        return "its repository is damaged"
    if trial and trial.failure:
        return "the last trial of its copies has failed"
    for name in list_read_only_volumes(view, service):
        return f"backups leave out volume {name}, which is only mounted read-only"
    records = view.volumes_of_home(home_label(service.name, slot))
    saved_at = to_logical_time(view.cluster, backup.at)
    if backup.at < service.meta.created_at and any(r.generation > saved_at for r in records):
        return "its last backup may be of earlier volumes"
    return ""


def _explain_exposure(view: View, service: Service, slot: int, home: Node, now: Timestamp) -> str:
    mirror = view.mirrors().get(home_label(service.name, slot))
    if not failover_max_loss(view.spec(service).labels):
        return f"if {home.hostname} dies, you have to restore it"
    if not home.is_ready:
        return f"{home.hostname} is down"
    if mirror and (not mirror.copy or mirror.is_late(now)):
        return "its mirror has no recent copy"
    if obstacle := forecast(view, service, slot, home, now).obstacle:
        return f"it could not fail over: {obstacle}"
    return "" if find_fence(view, service, slot, home) else "it cannot fail over yet"
