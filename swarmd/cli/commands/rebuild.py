"""The parts of `swarmd restore --from`: the swarm's state from a repository, then its volumes."""

import asyncio
from pathlib import Path

import click
import msgspec

from swarmd.artifacts.needs import count_omitted, index_artifacts, list_needs
from swarmd.cli.commands.swarm.manage import show_join_command
from swarmd.cli.commands.volume.operations import restore_lost
from swarmd.client.http import Client
from swarmd.client.operations import OPERATIONS, chosen_backup
from swarmd.client.polling import poll
from swarmd.errors import InvalidArgumentError, PreconditionError, UnreadableSnapshotError
from swarmd.lib.printable import one_line
from swarmd.model.setting_types import LOCATION
from swarmd.model.settings import BACKUP_TO
from swarmd.ports.volumes import Repository
from swarmd.store.apply import restore, snapshot
from swarmd.volumes.repository import backups_among, read_credentials, state_repository
from swarmd.volumes.restic import Restic
from swarmd.volumes.status import shown_backup
from swarmd.wire.backup import State
from swarmd.wire.packed import pack, unpack

_POLL_S = 0.5


def saved_state(location: str, secret_file: str, at: str) -> bytes:
    """The swarm's state in a repository.  Raises SwarmError, or OSError."""
    location = LOCATION.parse("--from", location)
    repository, restic = _find_repository(location, secret_file), Restic()
    try:
        snapshots = asyncio.run(restic.snapshots(repository))
    except UnreadableSnapshotError as error:
        if not at:
            raise PreconditionError(
                f"{error}. It may be the newest backup. To restore the newest one that can be "
                "read, add `--at 0s`"
            ) from error
        click.echo(one_line(f"WARNING: {error}"), err=True)
        snapshots = asyncio.run(restic.snapshots(repository, skips_unreadable=True))
    listed = backups_among(snapshots, "")
    backups = msgspec.to_builtins([shown_backup("", backup) for backup in listed])
    found = chosen_backup(backups, at, f"the swarm at {location}")
    return _pointed_to(asyncio.run(restic.read(repository, found["ID"])), location)


def _find_repository(location: str, secret_file: str) -> Repository:
    if not secret_file:
        raise InvalidArgumentError(
            "name the file with the repository's password: --secret-file FILE"
        )
    credentials = read_credentials(Path(secret_file).read_bytes(), secret_file)
    return state_repository(location, credentials)


def describe_unsaved(data: bytes, location: str, secret_file: str) -> list[str]:
    """A sentence for each image or folder that the state's services use, and the repository lacks.

    It only warns of single files, since a backup of the volume may have those.
    """
    used = [need for need in list_needs(restore(unpack(data, State).slices)) if need.services]
    if not used:
        return []
    repository = _find_repository(LOCATION.parse("--from", location), secret_file)
    saved = index_artifacts(asyncio.run(Restic().snapshots(repository, skips_unreadable=True)))
    for need in used:
        if need.artifact in saved and (count := count_omitted(saved[need.artifact])):
            click.echo(
                f"WARNING: the application had changed {count} of {need.artifact.title} before "
                "they were saved: unless the volume has a backup of its own, run `swarmd up` to "
                "send the project's copies",
                err=True,
            )
    return [
        f"the backups lack {need.artifact.title} of {', '.join(need.services)}: unless a former "
        "node returns with that, deploy it again from its sources"
        for need in used
        if need.artifact not in saved
    ]


def _pointed_to(data: bytes, location: str) -> bytes:
    """The state with this location for its backups.  One from a copy must not write to the original."""
    replace = msgspec.structs.replace
    state = unpack(data, State)
    tables = restore(state.slices)
    if cluster := tables.cluster:
        labels = {**cluster.spec.labels, BACKUP_TO: location}
        tables.cluster = replace(cluster, spec=replace(cluster.spec, labels=labels))
    return pack(replace(state, slices=tuple(snapshot(tables))))


def format_restore_command(at: str) -> str:
    """The command that restores the lost slots as of the swarm's time, from `pin_time`."""
    return "swarmd volume restore --lost" + (f" --at {at}" if at else "")


def bring_back_volumes(client: Client, nodes: int, at: str) -> None:
    """Wait for so many nodes, and for the verdict on the former ones.  Then restore the lost slots."""
    click.echo()
    show_join_command(client, client.get("/info")["Swarm"]["NodeID"], ("worker",))
    click.echo(f"If you stop here, go on later with: {format_restore_command(at)}\n")
    told = ""
    for waiting in poll(lambda: _waiting(client, nodes), interval_s=_POLL_S):
        if not waiting:
            break
        if waiting != told:
            click.echo(told := waiting)
    restore_lost(client, at, dry_run=False, detach=False)


def _waiting(client: Client, nodes: int) -> str:
    if client.get(OPERATIONS)["Silent"]:
        return "Waiting up to a minute for the former nodes: one that returns keeps its data."
    ready = sum(node["Status"]["State"] == "ready" for node in client.list("/nodes"))
    return f"Waiting for nodes to join: {ready} of {nodes} are ready." if ready < nodes else ""
