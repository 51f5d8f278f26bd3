"""`swarmd volume import` and `export`: their flags and output.  The steps are in `swarmd.deploy`."""

import contextlib
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any
lazy import tempfile

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.volume.operations import report_outcomes
from swarmd.cli.flags.project import project_flags
from swarmd.client.http import Client
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import one_line
lazy from swarmd.cli.commands.daily.target import warn
lazy from swarmd.cli.format.progress import Line
lazy from swarmd.cli.wait import Display
lazy from swarmd.deploy.project import Asked, NoProjectError, find
lazy from swarmd.deploy.tar_streams import open_source
lazy from swarmd.deploy.volume_copies import OnProgress, Target, export_volume, import_volume
lazy from swarmd.deploy.volume_targets import resolve_target

_STDOUT = "-"


@command("import", "SERVICE[:PATH]|VOLUME FOLDER|ARCHIVE|-", count=(2, 2))
@project_flags(with_profile=False)
@click.option("--node", default="", help="Node for the volume, if the service has no home yet")
@switch("--replace", text="Accept a volume that has files, and keep those in NAME-before-TIME")
def import_(session: Session, args: list[str], /, **flags: Any) -> None:
    """Fill a volume from a folder or a tar archive of this machine, with owners and modes.

    The files go into a new volume.  Then the tasks that have the volume stop, and start on that one.
    Beside a Compose file it takes the file's names, and works before the first `swarmd up`.
    """
    reference, name = args
    with open_source(name) as source:
        client, target = _find_target(session, reference, flags, name)
        if source.first_name != ".":
            warning = (
                f'WARNING: the archive begins with {source.first_name}, and not with ".". That becomes '
                "an entry of the volume, whose top directory belongs to root. For a folder's "
                "content, make the archive with `tar -C FOLDER --xattrs -cf FILE .`"
            )
            click.echo(one_line(warning), err=True)
        ended_operation = import_volume(
            client, target, source, _make_display(), replace=flags["replace"]
        )
    report_outcomes(client, [dict(ended_operation)])
    if target.is_undeployed:
        click.echo("No service mounts it yet: the next `swarmd up` will.")


@command("export", "SERVICE[:PATH]|VOLUME FILE|-", count=(2, 2))
@project_flags(with_profile=False)
@click.option("--node", default="", help="Take the old copy that this node has")
@switch("--live", text="Keep the tasks running. A database's files are then not consistent")
def export(session: Session, args: list[str], /, **flags: Any) -> None:
    """Write a volume into a new tar archive on this machine, with owners and modes.

    The tasks that share the volume's home stop until it is copied, unless you give --live.
    Beside a Compose file it takes the file's names, and also works after `swarmd down`.
    """
    reference, name = args
    client, target = _find_target(session, reference, flags)
    messages = sys.stderr if name == _STDOUT else sys.stdout
    with _create_archive(name) as write, contextlib.redirect_stdout(messages):
        ended_operation = export_volume(
            client, target, write, _make_display(), is_live=flags["live"]
        )
    with contextlib.redirect_stdout(messages):
        report_outcomes(client, [dict(ended_operation)])


def _find_target(
    session: Session, reference: str, flags: Mapping[str, Any], source: str = ""
) -> tuple[Client, Target]:
    slot, _, volume = reference.partition(":")
    named_target = Target(slot=slot, volume=volume, node=flags.get("node", ""))
    try:
        project = find(Asked.from_flags(flags), os.environ, warn, needs_files=False)
    except NoProjectError:
        return session.client, named_target
    session.follow_pin(project.pin)
    return session.client, resolve_target(session.client, project, named_target, source)


def _make_display() -> OnProgress:
    display = Display(is_quiet=False)
    return lambda operation: display.show([Line(operation["Title"], operation["Text"])])


@contextlib.contextmanager
def _create_archive(name: str) -> Iterator[Callable[[bytes], object]]:
    """Yield a function that writes to the archive, which is a new file or standard output.

    The file gets its name only when it is complete.  Only its owner can read it.
    """
    if name == _STDOUT:
        if sys.stdout.isatty():
            raise InvalidArgumentError(
                "an archive is not for a terminal: name a file, or use a pipe"
            )
        yield sys.stdout.buffer.write
        sys.stdout.buffer.flush()
        return
    path = Path(name)
    if os.path.lexists(path):
        raise InvalidArgumentError(f"{name} exists already: name a new file")
    if path.suffix in (".gz", ".tgz", ".bz2", ".xz", ".zst", ".zip"):
        raise InvalidArgumentError(
            'an export is not compressed: name a .tar file, or pipe "-" to gzip'
        )
    try:
        descriptor, partial = tempfile.mkstemp(".partial", f"{path.name}.", path.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                yield file.write
                file.flush()
                os.fsync(file)
            path.touch(0o600, exist_ok=False)  # a hard link would not work on every file system
            Path(partial).replace(path)
        finally:
            Path(partial).unlink(missing_ok=True)
    except FileExistsError as error:
        raise InvalidArgumentError(f"{name} was created meanwhile: name a new file") from error
    except OSError as error:
        raise InvalidArgumentError(
            f"cannot write {name} ({error.strerror}): name a file in a writable folder with room"
        ) from error
