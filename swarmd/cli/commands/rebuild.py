"""The parts of `swarmd restore --from`: the swarm's state from a repository, then its volumes.

A *state* is one backup of the managers' records.  Several swarms may have saved states at the same
location.  Mostly they are *twins*: a swarm and one that was recovered or rebuilt from it, which has
the same id.  To tell them apart, each state has a `mark` of the form `SWARM_ID.EPOCH`.  The epoch is
the time of the swarm's last recovery or rebuild, or 0 if there was none.

A *rival* of the chosen state is the last state of any other swarm at that location, twin or not.
The user may have meant to restore that one instead.  See `volumes.ancestry`.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import click
import msgspec

from swarmd.artifacts.needs import count_omitted, index_artifacts, list_needs
from swarmd.cli.commands.swarm.manage import show_join_command
from swarmd.cli.commands.volume._backup_keys import KEYS
from swarmd.cli.commands.volume.operations import restore_lost
from swarmd.client.http import Client
from swarmd.client.operations import (
    OPERATIONS,
    chosen_backup,
    is_backup_id,
    local_time,
)
from swarmd.client.polling import poll
from swarmd.errors import (
    InvalidArgumentError,
    PreconditionError,
    ProgramError,
    SwarmError,
    UnreadableSnapshotError,
)
from swarmd.lib.advice import format_step
from swarmd.lib.printable import one_line
from swarmd.model.cluster import HOUR
from swarmd.model.setting_types import LOCATION
from swarmd.model.settings import BACKUP_TO
from swarmd.model.storage.credentials import (
    LASTING_KEYS,
    NewKeys,
    is_key_refusal,
    read_credentials,
    select_keys,
)
from swarmd.model.storage.operation import Backup
from swarmd.model.storage.storage_steps import advise_restoring_lost
from swarmd.ports import Timestamp
from swarmd.ports.volumes import Repository
from swarmd.store.apply import restore, snapshot
from swarmd.volumes.ancestry import find_ancestry, list_rival_states
from swarmd.volumes.repository import backups_among, state_repository
from swarmd.volumes.restic import Restic
from swarmd.volumes.status import shown_backup
from swarmd.wire.backup import State
from swarmd.wire.packed import pack, unpack
from swarmd.wire.times import rfc3339

_POLL_INTERVAL_S = 0.5
#: If another swarm stopped saving its state this long before the chosen state, the user is only
#: warned of it, and does not have to choose.
_TWIN_SILENCE = 7 * 24 * HOUR


def saved_state(location: str, secret_file: str, at: str) -> bytes:
    """Return the swarm's state from a repository.  Raises SwarmError or OSError."""
    location = LOCATION.parse("--from", location)
    repository = _find_repository(location, secret_file)
    restic = Restic()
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
    except ProgramError as error:
        if not is_key_refusal(location, str(error)):
            raise
        raise PreconditionError(
            f"{str(error).rstrip('.')}. Write the bucket's present {' and '.join(LASTING_KEYS)} into "
            f"{secret_file}, and keep its password"
        ) from error
    states = list(backups_among(snapshots, ""))
    backups = msgspec.to_builtins([shown_backup("", backup) for backup in states])
    chosen = chosen_backup(backups, at, f"the swarm at {location}")
    data = asyncio.run(restic.read(repository, chosen["ID"]))
    if not (at and chosen["ID"].startswith(at)):
        # `at` does not name this state by its id, so the user may have meant another swarm's.
        states_until_chosen = states[: backups.index(chosen) + 1]
        _check_twins(data, states_until_chosen, location)
    return _set_backup_location(data, location)


def _check_twins(data: bytes, states: Sequence[Backup], location: str) -> None:
    """Raise if several swarms have recently saved to this location, so that the user must choose.

    `data` is the content of the last of `states`.  Older states of other swarms only cause a
    warning.
    """
    chosen = states[-1]
    cluster = restore(unpack(data, State).slices).cluster
    rivals = list_rival_states(find_ancestry(cluster), states) if cluster else []
    if recent := [rival for rival in rivals if chosen.at - rival.at < _TWIN_SILENCE]:
        choices = (
            f"  --at {state.id[:8]}  {_describe_state(state)}" for state in (*recent, chosen)
        )
        raise PreconditionError(
            f"several swarms have saved their state at {location}, as after a recovery or a rebuild "
            "for practice. Choose one, and run this command again with its flag:\n"
            + "\n".join(choices)
        )
    for rival in rivals:
        click.echo(
            f"WARNING: this takes {_describe_state(chosen)}. Another swarm has written to this "
            f"location too: `--at {rival.id[:8]}` names {_describe_state(rival)}",
            err=True,
        )


def _describe_state(state: Backup) -> str:
    swarm_id, _, epoch = state.mark.partition(".")
    if not (epoch.isascii() and epoch.isdecimal()):
        origin = "a swarm that did not name itself in its backups"
    elif int(epoch):
        origin = (
            f"the swarm {swarm_id[:12]} that was recovered or rebuilt at {_format_time(int(epoch))}"
        )
    else:
        origin = f"the swarm {swarm_id[:12]} that was never recovered or rebuilt"
    return one_line(f"the state of {_format_time(state.at)}, of {origin}")


def _format_time(at: Timestamp) -> str:
    return local_time(rfc3339(at))


def find_volume_time(location: str, secret_file: str, at: str) -> str:
    """Return the `--at` that selects the volume backups which belong to the swarm's state `at`.

    If `at` is the id of a state, it cannot select them, because they have ids of their own.  A
    swarm's last state belongs with the last volume backups, so the result is "".  An earlier state
    belongs with the backups up to its time, so the result is that time.
    """
    if not is_backup_id(at):
        return at
    repository = _find_repository(LOCATION.parse("--from", location), secret_file)
    snapshots = asyncio.run(Restic().snapshots(repository, skips_unreadable=True))
    states = list(backups_among(snapshots, ""))
    chosen = next((state for state in reversed(states) if state.id.startswith(at)), None)
    if chosen is None:
        return at  # `at` is not an id but a Unix time.
    # States with the same mark come from the same swarm, in the same epoch.
    is_last = all(state.at <= chosen.at for state in states if state.mark == chosen.mark)
    return "" if is_last else f"{rfc3339(chosen.at)[:19]}Z"


def _find_repository(location: str, secret_file: str) -> Repository:
    if not secret_file:
        raise InvalidArgumentError(
            "name the file with the repository's password: --secret-file FILE"
        )
    credentials = read_credentials(Path(secret_file).read_bytes(), secret_file)
    return state_repository(location, credentials)


def describe_unsaved(data: bytes, location: str, secret_file: str) -> list[str]:
    """Describe each image or folder that the state's services use and the repository lacks.

    `data` is the packed state.  If only some files of a folder are missing, just print a warning,
    since a backup of the volume may have those files.
    """
    needs = [need for need in list_needs(restore(unpack(data, State).slices)) if need.services]
    if not needs:
        return []
    repository = _find_repository(LOCATION.parse("--from", location), secret_file)
    saved_artifacts = index_artifacts(
        asyncio.run(Restic().snapshots(repository, skips_unreadable=True))
    )
    for need in needs:
        if need.artifact in saved_artifacts and (
            omitted_count := count_omitted(saved_artifacts[need.artifact])
        ):
            click.echo(
                f"WARNING: the application had changed {omitted_count} of {need.artifact.title} before "
                "they were saved: unless the volume has a backup of its own, run `swarmd up` to "
                "send the project's copies",
                err=True,
            )
    return [
        f"the backups lack {need.artifact.title} of {', '.join(need.services)}: unless a former "
        "node returns with that, deploy it again from its sources"
        for need in needs
        if need.artifact not in saved_artifacts
    ]


def _set_backup_location(data: bytes, location: str) -> bytes:
    """Return the state with `location` as its backup target.

    A swarm that is restored from a copy of a repository must not write to the original.
    """
    replace = msgspec.structs.replace
    state = unpack(data, State)
    tables = restore(state.slices)
    if cluster := tables.cluster:
        labels = {**cluster.spec.labels, BACKUP_TO: location}
        tables.cluster = replace(cluster, spec=replace(cluster.spec, labels=labels))
    return pack(replace(state, slices=tuple(snapshot(tables))))


def replace_failing_keys(client: Client, location: str, secret_file: str) -> list[str]:
    """Give the restored swarm the S3 keys in `secret_file`, if the bucket refuses the swarm's keys.

    The restored state may be from before a change of keys.  Stored keys that work are kept, since
    the file's keys may be temporary or read-only.  Returns a message for each problem.
    """
    location = LOCATION.parse("--from", location)
    if not location.startswith("s3:"):
        return []
    keys = select_keys(_find_repository(location, secret_file).environment)
    if not (keys and _is_refused(client, location)):
        return []
    try:
        client.post(KEYS, msgspec.to_builtins(NewKeys(location=location, keys=keys)))
    except SwarmError as error:
        return [f"the swarm's keys do not open {location}, and it did not take the file's: {error}"]
    click.echo(f"\nThe swarm's keys did not open the bucket, so it now has those of {secret_file}.")
    return []


def _is_refused(client: Client, location: str) -> bool:
    """Whether the bucket refuses the swarm's keys.  Any other failure says nothing about them."""
    try:
        client.list("/swarmd/backups")
    except SwarmError as error:
        return is_key_refusal(location, str(error))
    return False


def format_restore_command(at: str) -> str:
    """Return the command that restores the lost slots as of `at`, a result of `find_volume_time`."""
    return advise_restoring_lost("restore them", at).command


def bring_back_volumes(client: Client, nodes: int, at: str) -> None:
    """Wait for `nodes` ready nodes and for the former nodes, then restore the lost nodes' data."""
    click.echo()
    show_join_command(client, client.fetch_swarm_info()["NodeID"], ("worker",))
    (line,) = format_step(advise_restoring_lost("go on later, if you stop here", at))
    click.echo(f"{line}\n")
    shown_text = ""
    for wait_text in poll(lambda: _describe_wait(client, nodes), interval_s=_POLL_INTERVAL_S):
        if not wait_text:
            break
        if wait_text != shown_text:
            click.echo(wait_text)
            shown_text = wait_text
    restore_lost(client, at, dry_run=False, detach=False)


def _describe_wait(client: Client, nodes: int) -> str:
    if client.get(OPERATIONS)["Silent"]:
        return "Waiting up to a minute for the former nodes: one that returns keeps its data."
    ready = sum(node["Status"]["State"] == "ready" for node in client.list("/nodes"))
    return f"Waiting for nodes to join: {ready} of {nodes} are ready." if ready < nodes else ""
