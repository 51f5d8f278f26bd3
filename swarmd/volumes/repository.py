"""Locates the backups, and derives the passwords that open them.  Pure.

Below the swarm's location, `swarm` is the repository of its state, and `services/NAME` that of a
service.  A service's password is derived from the swarm's, so a worker can read only the backups
of the services that it runs.

A *dump* is the output of a backup command such as `pg_dump`.  One restic snapshot holds either a
dump or files.  So a dump may be followed by a second snapshot, with the volumes that the dump does
not cover.  Only both together are a backup.  A *slot* is one replica of a service, such as `db.1`.
"""

import hmac
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.migrations.backup_secret import recode_as_utf8
from swarmd.model.payload import Secret, unseal
from swarmd.model.settings import BACKUP, BACKUP_SECRET, BACKUP_TO, value
from swarmd.model.storage.credentials import PASSWORD, is_key_refusal, read_credentials
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase, operation_id
from swarmd.model.storage.volumes import NO_PLACE_FOR_BACKUPS
from swarmd.ports import Crypto, Timestamp
from swarmd.ports.volumes import Progress, Repository, Snapshot
from swarmd.store.entry import Kind
from swarmd.store.find import find_newest
from swarmd.store.view import View
from swarmd.volumes.ancestry import MODE_TAG, read_mark

#: The name of the repository that a node probes.  No service has this name, so the password that
#: the node gets for it opens nothing.
PROBE = ".probe"
#: The tag of a dump that has a second snapshot.
WITH_FILES_TAG = "with-files"
#: The tag of a live backup that has read a snapshot of its volumes.
SNAPSHOT_TAG = "snapshot"
#: The prefix of the tag that names the dump to which a second snapshot belongs.
_FOLDER_TAG = "folder="
_DUMP_TAG = "dump="
#: The prefix of the tags that name the volumes in a dump's second snapshot.
_VOLUME_TAG = "volume="
#: The `host` of the snapshots of the swarm's state.
_STATE_HOST = "swarm"
SNAPSHOT_ID = re.compile("[0-9a-f]{64}")
KEYS_REFUSED = "the bucket refuses the swarm's keys"
NO_REPOSITORY = (
    f"{NO_PLACE_FOR_BACKUPS}: run `swarmd swarm update --backup-to LOCATION --backup-secret SECRET`"
)


class SavedArtifacts(NamedTuple):
    """The result of saving the built images and the folders that the swarm's state names."""

    #: tags for the state's snapshot
    tags: tuple[str, ...] = ()
    #: set if an artifact that a service uses was not saved
    error: str = ""
    warnings: tuple[str, ...] = ()


class ArtifactBackups(Protocol):
    """Backs up `swarmd.artifacts` in the state's repository.  Raises SwarmError or OSError."""

    async def save(
        self,
        repository: Repository,
        make_progress: Callable[[], Progress],
        marks: Sequence[str] = (),
    ) -> SavedArtifacts:
        """Save the artifacts that the repository lacks.  One failure does not stop the others.

        `marks` are the tags that name their writer.
        """
        ...

    async def prune(
        self,
        repository: Repository,
        snapshots: Sequence[Snapshot],
        spared_ids: Collection[str] = (),
    ) -> None:
        """Delete the artifacts that no state among these snapshots needs, except `spared_ids`."""
        ...


def state_repository(location: str, credentials: Mapping[str, str]) -> Repository:
    """Return the repository of the swarm's own state."""
    return Repository(location=f"{location}/swarm", environment=credentials)


def credentials_in(view: View, crypto: Crypto, secret_name: str) -> dict[str, str]:
    """Return the credentials in a secret of the swarm.  Raises SwarmError."""
    if not secret_name:
        raise InvalidArgumentError("backups need a password: name its secret with --backup-secret")
    secret = find_newest(view, Kind.SECRET, secret_name)
    if not isinstance(secret, Secret):
        raise PreconditionError(
            f"there is no secret {secret_name} with the password of the backups: create it first"
        )
    return read_credentials(recode_as_utf8(unseal(crypto, secret)), f"secret {secret_name}")


def location_of(view: View) -> str:
    """Return where the swarm keeps its backups, or "" if it keeps none."""
    return (view.cluster and value(view.cluster.spec.labels, BACKUP_TO)) or ""


def last_good(view: View, operation: Operation) -> Backup | None:
    """Return the last successful backup that a backup operation records, or None.

    A backup does not count if the swarm has changed its backup location since.
    """
    backup = operation.backup
    return backup if backup and backup.location == location_of(view) else None


def is_damaged(view: View, service: str, slot: int) -> bool:
    """Return whether a check has found damage in the slot's repository, and none has passed since."""
    prune = view.operations().get(operation_id(service, slot, Action.PRUNE))
    return prune is not None and prune.has_found_damage and prune.phase is not Phase.DONE


def find_twin_time(view: View) -> Timestamp:
    """Return when another swarm was last seen to write to the swarm's location, or 0 if none was."""
    operation = view.operations().get(operation_id("", 0, Action.BACKUP))
    state = last_good(view, operation) if operation else None
    return state.twin_at if state else 0


def has_only_manual_backups(view: View, service: str, slot: int) -> bool:
    """Return whether a slot has a backup in the swarm's repository, and its service no schedule."""
    record = view.service_named(service) if service else None
    last = view.operations().get(operation_id(service, slot, Action.BACKUP))
    if record is None or last is None or view.spec(record).labels.get(BACKUP):
        return False
    return last_good(view, last) is not None


def find_secret_name(view: View) -> str:
    """Return the name of the secret with the credentials for backups, or "" if none is set."""
    return view.cluster.spec.labels.get(BACKUP_SECRET, "") if view.cluster else ""


def find_credentials(view: View, crypto: Crypto) -> dict[str, str]:
    """Return the password and the keys of the swarm's location.  Raises SwarmError."""
    if not location_of(view):
        raise PreconditionError(NO_REPOSITORY)
    return credentials_in(view, crypto, find_secret_name(view))


def find_credentials_time(view: View) -> Timestamp:
    """Return when the secret with the credentials was created, or 0 if there is none."""
    secret = find_newest(view, Kind.SECRET, find_secret_name(view))
    return secret.meta.created_at if secret else 0


def find_access(view: View) -> str:
    """Return a string that changes whenever the location of backups or its credentials change."""
    secret = find_newest(view, Kind.SECRET, find_secret_name(view))
    return f"{location_of(view)} {secret.id if secret else ''}"


def find_repository_failures(view: View) -> Mapping[str, str]:
    """Return why the leader cannot open repositories, by service.

    The key "" is the swarm's state.
    """
    failures = view.cluster.repository_failures if view.cluster else None
    return failures.problems if failures and failures.access == find_access(view) else {}


def describe_repository_failure(view: View, service: str = "") -> str:
    """Return why the service's backups, or all backups, cannot be read, or "" if no probe failed."""
    failures = find_repository_failures(view)
    if problem := failures.get(""):
        is_refused = is_key_refusal(location_of(view), problem)
        return KEYS_REFUSED if is_refused else "the swarm's backups cannot be opened"
    return "its repository cannot be opened" if service in failures else ""


def repository_of(view: View, crypto: Crypto, service: str) -> Repository:
    """Return the repository of a service, or of the swarm's state if `service` is empty.

    Raises SwarmError.
    """
    return make_repository(location_of(view), find_credentials(view, crypto), service)


def make_repository(location: str, credentials: Mapping[str, str], service: str) -> Repository:
    """Build the repository of a service at any location, as `repository_of` does at the swarm's."""
    state = state_repository(location, credentials)
    # The landmark is a file that must exist before restic is run.  Without that check, a host that
    # lacks the mount would fill its own disk with backups that nobody finds.
    landmark = f"{state.location}/config" if location.startswith("/") else ""
    if not service:
        return Repository(location=state.location, environment=credentials, landmark=landmark)
    password = hmac.digest(credentials[PASSWORD].encode(), service.encode(), "sha256").hex()
    return Repository(
        location=f"{location}/services/{service}",
        environment={**credentials, PASSWORD: password},
        landmark=landmark,
    )


def host_of(service: str, slot: int) -> str:
    """Return the host name under which restic stores a slot's snapshots, wherever the slot ran."""
    return f"{service}.{slot}" if service else _STATE_HOST


def tags_of(mode: Mode, stack: str, disk_bytes: int) -> list[str]:
    """Return the tags of a new snapshot.

    The size on disk is among them, because restic's own size counts the holes of sparse files.
    """
    is_plain = re.fullmatch(r"[\w.-]+", stack, re.ASCII)
    disk_tags = [f"disk={disk_bytes}"] if disk_bytes else []
    stack_tags = [f"stack={stack}"] if is_plain else []
    return [f"{MODE_TAG}{mode}", *disk_tags, *stack_tags]


def backups_among(snapshots: Sequence[Snapshot], service: str) -> Iterator[Backup]:
    """Yield the complete backups that swarmd has made among a repository's snapshots."""
    files_by_dump = index_files_by_dump(snapshots)
    for snapshot in snapshots:
        if WITH_FILES_TAG in snapshot.tags and snapshot.id not in files_by_dump:
            continue
        number = re.search(r"\.([0-9]{1,9})$", snapshot.host)
        slot = int(number[1]) if number else 0
        mode = next((mode for mode in Mode if f"{MODE_TAG}{mode}" in snapshot.tags), None)
        if mode and snapshot.host == host_of(service, slot) and SNAPSHOT_ID.fullmatch(snapshot.id):
            size = _read_size(snapshot)
            if snapshot.id in files_by_dump:
                size += _read_size(files_by_dump[snapshot.id])
            yield Backup(
                id=snapshot.id,
                mode=mode,
                slot=slot,
                at=snapshot.at,
                size_bytes=size,
                is_snapshot=SNAPSHOT_TAG in snapshot.tags,
                mark=read_mark(snapshot),
            )


def list_backups_until(snapshots: Sequence[Snapshot], service: str, last_id: str) -> list[Backup]:
    """Return the backups of a service's first slot up to `last_id`.

    Later ones may be of other data.
    """
    backups = [backup for backup in backups_among(snapshots, service) if backup.slot == 1]
    ids = [backup.id for backup in backups]
    return backups[: ids.index(last_id) + 1] if last_id in ids else []


def _read_size(snapshot: Snapshot) -> int:
    sizes = (
        int(tag.removeprefix("disk="))
        for tag in snapshot.tags
        if re.fullmatch("disk=[0-9]{1,18}", tag)
    )
    return next(sizes, snapshot.size_bytes)


def _read_tags(snapshot: Snapshot, prefix: str) -> list[str]:
    return [tag.removeprefix(prefix) for tag in snapshot.tags if tag.startswith(prefix)]


def make_folder_tags(sizes: Mapping[str, int]) -> list[str]:
    """Return the tags with the size of each host folder, by its name in the backup."""
    return [f"{_FOLDER_TAG}{name}={size}" for name, size in sizes.items()]


def read_folder_size(snapshot: Snapshot, name: str) -> int:
    """Return the bytes that a host folder of the snapshot took on its disk."""
    sizes = _read_tags(snapshot, f"{_FOLDER_TAG}{name}=")
    return next((int(size) for size in sizes if re.fullmatch("[0-9]{1,18}", size)), 0)


def make_files_host(host: str) -> str:
    """Return the restic host name of the files beside a dump.

    It differs from the dump's, so that the retention policy counts only dumps.
    """
    return f"{host}-files"


def make_files_tags(dump_id: str, volumes: Sequence[str], disk_bytes: int) -> list[str]:
    """Return the tags of the files beside a dump."""
    return [_DUMP_TAG + dump_id, f"disk={disk_bytes}", *(_VOLUME_TAG + name for name in volumes)]


def list_saved_volumes(files: Snapshot | None) -> list[str]:
    """Return the volumes that were saved beside a dump."""
    return _read_tags(files, _VOLUME_TAG) if files else []


def index_files_by_dump(snapshots: Sequence[Snapshot]) -> dict[str, Snapshot]:
    """Return the snapshots of files that belong to a dump, by the id of that dump."""
    return {
        dump_id: snapshot for snapshot in snapshots for dump_id in _read_tags(snapshot, _DUMP_TAG)
    }


def find_files(snapshots: Sequence[Snapshot], backup: Backup) -> Snapshot | None:
    """Return the snapshot with a backup's volumes: its own, or the one beside a dump that has some."""
    if backup.mode is Mode.DUMP:
        return index_files_by_dump(snapshots).get(backup.id)
    return next(snapshot for snapshot in snapshots if snapshot.id == backup.id)


def find_fragments(snapshots: Sequence[Snapshot], host: str) -> list[str]:
    """Return the ids of a slot's dumps whose files are missing, and of its files whose dump is gone."""
    files = index_files_by_dump(
        [snapshot for snapshot in snapshots if snapshot.host == make_files_host(host)]
    )
    dumps = {
        snapshot.id
        for snapshot in snapshots
        if snapshot.host == host and WITH_FILES_TAG in snapshot.tags
    }
    dumps_without_files = dumps - files.keys()
    files_without_dump = [files[dump_id].id for dump_id in files.keys() - dumps]
    return sorted([*dumps_without_files, *files_without_dump])
