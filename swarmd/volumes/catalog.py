"""Creates the swarm's backup repository, and lists or deletes backups.  It runs on managers.

The backup location has one restic repository for the swarm's own state, and one for each service.
A backup belongs to one *slot*, which is a replica such as `db.1`.  Services that share volumes are
backed up together, under the name of one of them, the *owner*.
"""

import asyncio
from collections.abc import Sequence

import msgspec

from swarmd.errors import InvalidArgumentError, NotFoundError, PreconditionError, ProgramError
from swarmd.model.names import dns_name_problem
from swarmd.model.setting_types import LOCATION
from swarmd.model.settings import BACKUP_TO
from swarmd.model.storage.credentials import add_key_advice
from swarmd.model.storage.operation import Backup
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Timestamp
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Snapshot
from swarmd.store.view import View
from swarmd.volumes.ancestry import find_ancestry, list_deletable_snapshots
from swarmd.volumes.former_names import find_former_names
from swarmd.volumes.repository import (
    backups_among,
    credentials_in,
    list_backups_until,
    location_of,
    repository_of,
    state_repository,
)
from swarmd.volumes.slots import find_slot, split_slot


class Catalog:
    """Creates, lists and empties backup repositories.  Every method raises SwarmError."""

    def __init__(self, ports: Ports) -> None:
        self._archive = ports.archive
        self._crypto = ports.crypto
        #: Limits how many restic processes run at once.  Each takes about 100 MiB to check a
        #: password.
        self._restic_limit = asyncio.Semaphore(2)

    async def create(self, view: View, location: str, secret: str) -> None:
        """Create the repository of the swarm's state, or verify the password of the one there."""
        credentials = credentials_in(view, self._crypto, secret)
        location = LOCATION.parse(BACKUP_TO, location)
        # The landmark is a path that must exist before restic runs.  A local directory that is
        # missing may just not be mounted, so it must not be created.
        landmark = location if location.startswith("/") else ""
        repository = msgspec.structs.replace(
            state_repository(location, credentials), landmark=landmark
        )
        async with self._restic_limit:
            await self._archive.open(repository, creates=True)

    async def backups(self, view: View, reference: str) -> tuple[str, list[Backup]]:
        """Return the service that a reference names, and its backups, oldest first.

        If the reference names a slot, only that slot's backups are returned.  The service may have
        been removed.  A service that shares a home stands for the home's owner.  An empty
        reference means the swarm's state.
        """
        service, slot = split_slot(reference)
        if existing := view.service_named(service):
            service, slot = home_slot(view.bound_spec(existing).labels, existing.name, slot)
        elif reference:
            service, slot = _find_slot_by_volume(view, reference) or (service, slot)
        if service and (problem := dns_name_problem(service)):
            raise InvalidArgumentError(f"{reference} is no service or slot: {problem}")
        backups = list(backups_among(await self._list_snapshots(view, service), service))
        for name, last_id in find_former_names(view, service, slot or 1).items():
            backups += list_backups_until(await self._list_snapshots(view, name), name, last_id)
        backups.sort(key=lambda backup: backup.at)
        return service, [backup for backup in backups if slot in (0, backup.slot)]

    async def delete_since(self, view: View, service: str, since: Timestamp) -> None:
        """Delete the backups that a service has made from this time on."""
        async with self._restic_limit:
            repository = repository_of(view, self._crypto, service)
            snapshots = await self._archive.snapshots(repository)
            ancestry = find_ancestry(view.cluster) if view.cluster else None
            deletable = list_deletable_snapshots(ancestry, snapshots)
            if ids := [snapshot.id for snapshot in deletable if snapshot.at >= since]:
                await self._archive.delete(repository, ids)

    async def _list_snapshots(self, view: View, service: str) -> Sequence[Snapshot]:
        async with self._restic_limit:
            repository = repository_of(view, self._crypto, service)
            try:
                return await self._archive.snapshots(repository, skips_unreadable=True)
            except ProgramError as error:
                raise ProgramError(add_key_advice(location_of(view), str(error))) from error


def _find_slot_by_volume(view: View, reference: str) -> tuple[str, int] | None:
    try:
        service, slot = find_slot(view, reference)
    except NotFoundError, PreconditionError:
        return None
    return service.name, slot
