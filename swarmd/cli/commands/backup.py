"""`swarmd backup`, `swarmd restore`: the swarm's state in a passphrase-encrypted file.

Both commands hold all of the swarm's keys unencrypted in memory.
"""

import errno
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any
lazy from tempfile import NamedTemporaryFile

import click

from swarmd.cli.command import Parsed, Session, SeveralError, command, switch
from swarmd.cli.commands.swarm.ca import advise_removal, start_rotation
from swarmd.cli.flags.parse import unsigned
from swarmd.client.files import text
from swarmd.client.http import Client
from swarmd.client.operations import pin_time
from swarmd.errors import InvalidArgumentError, SwarmError, UnavailableError
from swarmd.lib.advice import Advice
from swarmd.model.node_steps import advise_promoting
lazy from swarmd.cli.commands import rebuild
lazy from swarmd.migrations.backup_passphrase import unseal_backup
lazy from swarmd.wire.backup import SALT_BYTES, State, check, seal
lazy from swarmd.wire.packed import unpack
lazy from swarmd.wire.times import rfc3339

_FILE_HELP = "Read the passphrase from the first line of this file"
_ADDRESS_HELP = 'format: "<ip|interface>[:port]"'
#: The passphrase is all that protects a backup once it has left the host.
_MIN_PASSPHRASE_LENGTH = 12


@command("backup")
@click.option("-o", "--output", default="", help='File to write ("-": standard output)')
@click.option("--passphrase-file", default="", help=_FILE_HELP)
def backup(session: Session, args: list[str], *, output: str, passphrase_file: str) -> None:
    """Back up the swarm's state to a file.

    The file holds services, networks, secrets, configs, nodes and the swarm's keys, but no volume
    data.  Run this on any manager; the swarm keeps running.  The file is encrypted with a
    passphrase of at least 12 characters, and cannot be read without it.
    """
    del args
    if not output:
        raise InvalidArgumentError("name the file to write with -o FILE")
    passphrase = _read_passphrase(passphrase_file, is_new=True)
    if output != "-" and _is_same_file(output, passphrase_file):
        raise InvalidArgumentError(
            f"the backup would replace its passphrase in {output}: name another file with -o"
        )
    data = session.client.call("POST", "/swarmd/backup").read()

    state = unpack(data, State)
    sealed = seal(data, passphrase, os.urandom(SALT_BYTES))
    is_file = _write(output, sealed)
    click.echo(f"{output}: the swarm as of {_format_backup_time(state)}", err=not is_file)
    if not state.is_current:
        click.echo(
            "WARNING: this manager knows no leader: others may know of later changes", err=True
        )


@command("restore", "[FILE]", count=(0, 1))
@click.option("--passphrase-file", default="", help=_FILE_HELP)
@click.option("--from", "from_", default="", help="Restore from this --backup-to, not from a file")
@click.option("--secret-file", default="", help="With --from: the content of its --backup-secret")
@click.option(
    "--at",
    default="",
    help="With --from: take the last backups up to this time, or the state with this id",
)
@click.option(
    "--nodes",
    type=Parsed("uint", unsigned),
    help="With --from: wait until so many nodes are ready, then restore the volumes",
)
@click.option("--listen-addr", default="", help=f"Listen address ({_ADDRESS_HELP})")
@click.option("--advertise-addr", default="", help=f"Advertised address ({_ADDRESS_HELP})")
@click.option("--data-path-addr", default="", help="Address or interface for data path traffic")
@switch("--force", text="Take the nodes over although a manager of the swarm still answers")
@switch("--new-ca", text="Rotate to a new root certificate and key")
def restore(session: Session, args: list[str], /, **flags: Any) -> None:
    """Restore a swarm from a backup, with this host as its only manager.

    Use any host that is not in a swarm, at any address.  Nodes that still run reconnect and keep
    their containers.  Former managers rejoin as workers.  The swarm uses the backup's root
    certificate.  With --new-ca, nodes move to a new one as they reconnect.

    The command refuses while a manager of the swarm answers.  To test a backup, use a host that
    cannot reach the swarm.

    With --from and --nodes it also restores the data of each slot whose node does not return.
    Built images and the project's folders come from that repository when a task needs them.
    """
    session.pin_host()
    location = flags["from_"]
    at = flags["at"]
    nodes = flags["nodes"]
    has_one_source = bool(location) != bool(args)
    has_repository_flags = at or nodes or flags["secret_file"]
    if not has_one_source or (args and has_repository_flags):
        raise InvalidArgumentError("name either a backup file, or a repository with --from")
    at = at and pin_time(at)
    if location:
        data = rebuild.saved_state(location, flags["secret_file"], at)
        problems = rebuild.describe_unsaved(data, location, flags["secret_file"])
        at = rebuild.find_volume_time(location, flags["secret_file"], at)
    else:
        data = read_backup(Path(args[0]), flags["passphrase_file"])
        problems = []
    session.client.call("POST", "/swarmd/restore", _build_query(flags), body=data).read()
    click.echo(
        f"The swarm is back as of {_format_backup_time(unpack(data, State))}. This node is its only "
        "manager.\n\nNodes that were removed since then are members again, and join tokens that "
        "were changed are valid again: remove and rotate them again. The console's users and "
        "their passwords are those of the backup: check 'swarmd user ls'.\n"
    )
    click.echo(f"{Advice('', (advise_promoting(),))}.")
    if location:
        problems += rebuild.replace_failing_keys(session.client, location, flags["secret_file"])
    if flags["new_ca"]:
        _rotate_root(session.client, rebuild.format_restore_command(at))
    if nodes:
        try:
            rebuild.bring_back_volumes(session.client, nodes, at)
        except SwarmError as error:
            if not problems:
                raise
            problems.append(str(error))
    elif location:
        click.echo(
            "\nFor the data of lost nodes, join others. When the lost ones are shown as down, run: "
            + rebuild.format_restore_command(at)
        )
    if problems:
        raise SeveralError(problems)


def _build_query(flags: Mapping[str, Any]) -> dict[str, str]:
    query = {
        name.replace("_", "-"): text
        for name, text in flags.items()
        if name.endswith("_addr") and text
    }
    if flags["force"]:
        query["force"] = "1"
    return query


def _rotate_root(client: Client, restore_command: str) -> None:
    """Start a rotation, but do not wait: it cannot end until the operator removes the lost nodes."""
    try:
        start_rotation(client, client.get("/swarm"), {})
    except SwarmError as error:
        raise UnavailableError(
            f"the swarm is restored, but the rotation of its CA failed: {error}. "
            "Run 'swarmd swarm ca --rotate'"
        ) from error
    click.echo(
        "\nA new root CA signs all certificates from now on. The backup's CA stays trusted until "
        "every node has a new certificate, so start the nodes that are shown as down. "
        f"{advise_removal(restore_command)}. "
        "The join tokens change then. Back up again when 'docker info' shows 'Root Rotation In "
        "Progress: false'."
    )


def read_backup(file: Path, passphrase_file: str) -> bytes:
    """Return the decrypted state in a backup file.  Raises InvalidArgumentError or OSError."""
    sealed = file.read_bytes()
    try:
        check(sealed)
        return unseal_backup(sealed, _read_passphrase(passphrase_file, is_new=False))
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f"{file}: {error}") from error


def _format_backup_time(state: State) -> str:
    return f"{rfc3339(state.as_of)[:19]}Z"


def _read_passphrase(name: str, *, is_new: bool) -> str:
    """Read the passphrase from the file `name`, or else prompt for it.  There is no default."""
    if name:
        passphrase = text(name).split("\n", 1)[0]
    elif sys.stdin.isatty():
        passphrase = click.prompt(
            "Passphrase",
            hide_input=True,
            confirmation_prompt=is_new,
            default="",
            show_default=False,
            err=True,  # standard output may be the backup
        )
    else:
        raise InvalidArgumentError(
            "there is no terminal to ask for the passphrase: name a file with --passphrase-file"
        )
    if not passphrase:
        raise InvalidArgumentError("the passphrase is empty")
    if is_new and len(passphrase) < _MIN_PASSPHRASE_LENGTH:
        raise InvalidArgumentError(
            f"the passphrase has fewer than {_MIN_PASSPHRASE_LENGTH} characters: choose a longer one. "
            "Earlier backups still open with theirs"
        )
    return str(passphrase)


def _is_same_file(first: str, other: str) -> bool:
    return Path(first).is_file() and Path(other).is_file() and Path(first).samefile(other)


def _write(output: str, data: bytes) -> bool:
    """Write the backup, and return whether it went to a file rather than a pipe or a device.

    A file is readable only by its owner.  It is written atomically, so a failure leaves an earlier
    backup intact.
    """
    if output == "-":
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
        return False
    file = Path(output)
    if file.exists() and not file.is_file():
        with file.open("wb") as stream:  # For a folder, this raises the system's own error.
            stream.write(data)
        return False
    file = file.resolve()
    if not file.parent.is_dir():
        raise InvalidArgumentError(f"cannot write {output}: create the directory {file.parent}")
    with NamedTemporaryFile(dir=file.parent, prefix=f".{file.name}.", delete=False) as temporary:
        try:
            temporary.write(data)
            temporary.flush()
            os.fsync(temporary.fileno())
            Path(temporary.name).replace(file)
        except BaseException:
            Path(temporary.name).unlink()
            raise
    _sync_directory(file.parent)
    return True


def _sync_directory(directory: Path) -> None:
    """Make a rename durable, unless the directory is write-only or cannot be synced, as on CIFS."""
    try:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EINVAL, errno.ENOTSUP):
            raise
