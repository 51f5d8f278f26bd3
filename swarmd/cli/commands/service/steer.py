"""`swarmd service pause`, `resume`, `promote` and `abort`: control a running update or canary."""

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.service.manage import show_warnings
from swarmd.client.http import path
from swarmd.client.polling import retry
lazy from swarmd.cli.wait import wait_on_service

_DETACH = "Exit immediately instead of waiting for the service to converge"
_QUIET = "Suppress progress output"


@command("pause", "SERVICE", count=(1, 1))
def pause(session: Session, args: list[str]) -> None:
    """Pause an update or rollback.

    Tasks that are being replaced finish that, and no further task is replaced.
    """
    _steer(session, "pause", args[0], detach=True, quiet=True)


@command("resume", "SERVICE", count=(1, 1))
@switch("-d", "--detach", text=_DETACH)
@switch("-q", "--quiet", text=_QUIET)
def resume(session: Session, args: list[str], *, detach: bool, quiet: bool) -> None:
    """Resume a paused update or rollback."""
    _steer(session, "resume", args[0], detach=detach, quiet=quiet)


@command("promote", "SERVICE", count=(1, 1))
@switch("-d", "--detach", text=_DETACH)
@switch("-q", "--quiet", text=_QUIET)
def promote(session: Session, args: list[str], *, detach: bool, quiet: bool) -> None:
    """Update all tasks to the canary's version."""
    _steer(session, "promote", args[0], detach=detach, quiet=quiet)


@command("abort", "SERVICE", count=(1, 1))
@switch("-d", "--detach", text=_DETACH)
@switch("-q", "--quiet", text=_QUIET)
def abort(session: Session, args: list[str], *, detach: bool, quiet: bool) -> None:
    """End a canary or an update, and return to the last good version."""
    _steer(session, "abort", args[0], detach=detach, quiet=quiet)


def _steer(session: Session, verb: str, reference: str, *, detach: bool, quiet: bool) -> None:
    client = session.client
    show_warnings(client.post(path("swarmd", "services", reference, verb)), "")
    click.echo(reference)
    if not detach:
        status = retry(lambda: client.get(path("services", reference))).get("UpdateStatus") or {}
        is_rollback = status.get("State", "").startswith("rollback")
        wait_on_service(client, reference, is_quiet=quiet, is_rollback=is_rollback)
