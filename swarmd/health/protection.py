"""Rates how well each service's data is protected.  Pure.

The rating comes from a forecast of how the data would come back after a disaster, and not from the
service's settings.  A *slot* is one replica of a service, such as `db.1`, and its *home* is the
node that has its volumes.  Services that share a home are rated by the slots of its *owner*, the
service whose backup settings apply to all.
"""

from collections.abc import Iterator
from enum import StrEnum

import msgspec

from swarmd.health.earlier_data import list_earlier_backups
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP, is_one_off
from swarmd.model.spec import Mount
from swarmd.model.storage.coverage import list_data_mounts, list_dumped_mounts, list_unsaved_mounts
from swarmd.model.storage.volumes import home_slot
from swarmd.model.storage.writers import is_system_path
from swarmd.ports import Timestamp
from swarmd.store.view import View
from swarmd.volumes.recovery import Disaster, Method, Recovery, forecast_recovery
from swarmd.volumes.repository import location_of
from swarmd.volumes.slots import bound_slots
from swarmd.wire.times import rfc3339


class Level(StrEnum):
    """The levels of protection, from the worst to the best."""

    #: some of the data is in no backup
    UNSAVED = "unsaved"
    #: its last backup has failed or is overdue, or none is scheduled
    AGEING = "ageing"
    #: a dead host needs a restore by hand
    SAVED = "saved"
    PROTECTED = "protected"


class _EarlierBackup(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A slot's last backup, from before its present volumes were made."""

    slot: str
    time: str


class Protection(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The protection of a service's worst slot, as the API returns it."""

    service: str
    stack: str
    level: Level
    #: why the level is not higher
    reason: str
    #: the schedule of its backups; empty if none runs
    schedule: str = ""
    earlier_backups: tuple[_EarlierBackup, ...] = ()


def list_protections(view: View, now: Timestamp) -> Iterator[Protection]:
    """Yield the protection of each service that writes to a volume or a directory of its host."""
    homes: dict[str, list[tuple[Service, int, Node]]] = {}
    for service, slot, node in bound_slots(view):
        if slot <= max(1, view.spec(service).replicas, view.scaled_spec(service).replicas):
            homes.setdefault(service.name, []).append((service, slot, node))
    ratings_by_owner: dict[str, list[tuple[Level, str]]] = {}
    earlier_backups: dict[str, list[_EarlierBackup]] = {}
    for backup in list_earlier_backups(view):
        shown = _EarlierBackup(slot=backup.subject, time=rfc3339(backup.at))
        earlier_backups.setdefault(backup.service.name, []).append(shown)
    for spec in map(view.bound_spec, view.services().values()):
        if is_one_off(spec.labels) or all(map(_is_of_system, list_data_mounts(spec))):
            continue
        owner_name, _ = home_slot(spec.labels, spec.name, 1)
        if owner_name not in ratings_by_owner:
            ratings_by_owner[owner_name] = [
                _rate_slot(view, *home, now) for home in homes.get(owner_name, ())
            ]
        ratings = list(ratings_by_owner[owner_name]) or [(Level.UNSAVED, "it has no backup")]
        ratings += [
            (Level.UNSAVED, f"backups leave out {mount.target}, which is no named local volume")
            for mount in list_unsaved_mounts(spec)
            if not (_is_of_system(mount) or mount in list_dumped_mounts(spec))
        ]
        level, reason = min(ratings, key=lambda verdict: list(Level).index(verdict[0]))
        stack = spec.labels.get(NAMESPACE_LABEL, "")
        owner = view.service_named(owner_name)
        yield Protection(
            service=spec.name,
            stack=stack,
            level=level,
            reason=reason,
            schedule=view.spec(owner).labels.get(BACKUP, "") if owner and location_of(view) else "",
            earlier_backups=tuple(earlier_backups.get(owner_name, ())),
        )


def _is_of_system(mount: Mount) -> bool:
    return mount.type == "bind" and is_system_path(mount.source)


def _rate_slot(
    view: View, service: Service, slot: int, home: Node, now: Timestamp
) -> tuple[Level, str]:
    rebuild = forecast_recovery(view, service, slot, home, now, disaster=Disaster.ALL_HOSTS_LOST)
    if rebuild.method is Method.NONE:
        return Level.UNSAVED, "it has no backup"
    if rebuild.risk:
        return Level.UNSAVED, rebuild.risk
    if rebuild.ageing:
        return Level.AGEING, rebuild.ageing
    exposure = _describe_exposure(home, forecast_recovery(view, service, slot, home, now))
    return Level.SAVED if exposure else Level.PROTECTED, exposure


def _describe_exposure(home: Node, recovery: Recovery) -> str:
    if recovery.method is not Method.FAILOVER and not recovery.obstacle:
        return f"if {home.hostname} dies, you have to restore it"
    if not home.is_ready:
        return f"{home.hostname} is down"
    if recovery.ageing:
        return recovery.ageing
    if recovery.obstacle:
        return f"it could not fail over: {recovery.obstacle}"
    return recovery.risk and f"its fail-over may not work: {recovery.risk}"
