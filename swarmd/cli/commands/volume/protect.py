"""`swarmd protect`: mirror, fail-over and backups for the data of a stack or a service."""

import os
import re
import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from swarmd.cli.command import Parsed, Session, SeveralError, command, switch
from swarmd.cli.commands._replacing import confirm
from swarmd.cli.commands.daily.target import Target
from swarmd.cli.flags.project import OPTIONS, project_flags
from swarmd.client import files, remembered
from swarmd.client.http import Client
from swarmd.deploy import protect as steps
from swarmd.deploy.project import NoProjectError
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.golang import size_bytes
from swarmd.lib.printable import one_line
from swarmd.model.features import PROTECTION_LEVEL
from swarmd.model.settings import BACKUP_TO
from swarmd.model.storage.protection import Options, Status

_S3_KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_PASSWORD = re.compile(r"^RESTIC_PASSWORD=(\S+)", re.MULTILINE)


def _say(text: str) -> None:
    click.echo(one_line(text))


def _print_section(heading: str, lines: Sequence[str]) -> None:
    if lines:
        _say(heading)
    for line in lines:
        click.echo(f"  {one_line(line)}")


@command("protect", "[STACK|SERVICE]", count=(0, 1))
@project_flags(with_profile=False)
@click.option(
    "--backup-to",
    default="",
    help='Where the swarm is to keep backups, if it has no place yet ("s3:URL", "sftp:HOST:/DIR", "/DIR")',
)
@click.option(
    "--pool-size",
    type=Parsed("bytes", size_bytes),
    help='Size of each new pool\'s file ("50G"); with 0, none is made',
)
@click.option(
    "--pool-device", multiple=True, help='Format an empty device as a pool ("host1=/dev/sdb")'
)
@switch("--trial", text="Start the services on clones of their copies, and say whether they work")
@switch("--off", text="End the protection, and delete no data")
@switch("-y", "--yes", text="Accept the plan without a question")
def protect(session: Session, args: list[str], /, **flags: Any) -> None:
    """Let a stack or a service survive a dead host, with a mirror, a fail-over and backups.

    Without a name, it takes the Compose project here.  It shows its plan, asks once, and waits for
    the first copies.  The protection outlasts deployments, and covers the volumes that they add.
    Run it again to see the state, or after you have added hosts.  For S3, it takes
    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY from the environment.
    """
    has_options = any(flags[name] for name in ("backup_to", "pool_size", "pool_device"))
    if sum((has_options, flags["trial"], flags["off"])) > 1:
        raise InvalidArgumentError("--trial and --off each go alone: run one command for each")
    given = {name: flags[name] for option in OPTIONS if flags.get(name := str(option.name))}
    session.project_flags = {**session.project_flags, **given}
    if args and session.project_flags:
        raise InvalidArgumentError(
            "name a stack or a service, or choose a project by flags: not both"
        )
    stack = args[0] if args else _find_project(session)
    client = session.client
    if (client.find("/swarmd/versions") or {}).get("FeatureLevel", 0) < PROTECTION_LEVEL:
        raise PreconditionError("this needs swarmd 0.5: run `swarmd node upgrade --all`")
    if client.is_limited():
        raise PreconditionError(
            "protecting data needs the role administer: ask an administrator to run this"
        )
    if flags["trial"]:
        _try_copies(client, stack)
    elif flags["off"]:
        _turn_off(client, stack, is_accepted=flags["yes"])
    else:
        _turn_on(client, stack, flags)


def _find_project(session: Session) -> str:
    try:
        return Target(session).project.name
    except NoProjectError as error:
        raise NoProjectError(f"{error}, or name a stack or a service") from error


def _turn_on(client: Client, stack: str, flags: Mapping[str, Any]) -> None:
    swarm, location = client.get("/swarm"), flags["backup_to"]
    # Not in the project's folder, from which it would reach git or an image.
    file = Path(remembered.file(f"backups-{re.sub('[^a-z0-9]', '', swarm['ID'])}"))
    file = file.with_suffix(".env")
    is_first = location and not (swarm["Spec"].get("Labels") or {}).get(BACKUP_TO)
    options = Options(
        location=location,
        credentials=_make_credentials(file, location) if is_first else "",
        pool_bytes=flags["pool_size"],
        devices=dict(map(_parse_device, flags["pool_device"])),
    )
    steps.await_deployment(client, stack, _say)
    plan = steps.plan_protection(client, stack, options)
    _print_section(f"To protect {stack}:", plan.lines)
    _print_section("What it costs:", plan.costs)
    _print_section("What it leaves without a copy:", plan.gaps)
    if (plan.lines or plan.costs) and not flags["yes"]:
        confirm("nothing has changed yet", f"protect {stack}", "--yes")
    keep = f"Copy {file} to a safe place outside the swarm: no backup opens without its password."
    if plan.creates_repository:
        _save_privately(file, options.credentials)
    try:
        _print_status(steps.apply_protection(client, stack, plan, options, _say))
    finally:
        if plan.creates_repository:
            _say(keep)
    if file.exists() and not plan.creates_repository:
        _say(f"The password that an earlier run generated is in {file}.")


def _parse_device(text: str) -> tuple[str, str]:
    node, _, device = text.partition("=")
    if not (node and device.startswith("/dev/")):
        raise InvalidArgumentError(f"--pool-device {text}: write HOST=/dev/NAME")
    return node, device


def _make_credentials(file: Path, location: str) -> str:
    """The text of the repository's secret.  An earlier run's password may be in use, so it stays."""
    earlier = _PASSWORD.search(files.text(str(file))) if file.exists() else None
    if file.exists() and not earlier:
        raise PreconditionError(f"{file} has no line RESTIC_PASSWORD=…: move that file away")
    variables = {"RESTIC_PASSWORD": earlier[1] if earlier else secrets.token_hex(32)}
    if location.startswith("s3:"):
        if not all(map(os.environ.get, _S3_KEYS)) or os.environ.get("AWS_SESSION_TOKEN"):
            raise InvalidArgumentError(
                f"the swarm needs lasting keys for the bucket: export {' and '.join(_S3_KEYS)}, "
                "and no AWS_SESSION_TOKEN"
            )
        names = filter(os.environ.get, (*_S3_KEYS, "AWS_DEFAULT_REGION"))
        variables |= {name: os.environ[name].strip() for name in names}
    lines = [f"{name}={text}\n" for name, text in variables.items()]
    return f"# Opens the backups at {one_line(location)}\n{''.join(lines)}"


def _save_privately(file: Path, text: str) -> None:
    new = file.with_suffix(".new")
    try:
        file.parent.mkdir(0o700, parents=True, exist_ok=True)
        new.unlink(missing_ok=True)
        new.touch(0o600, exist_ok=False)
        with new.open("w") as opened:
            opened.write(text)
            opened.flush()
            os.fsync(opened.fileno())
        new.replace(file)
    except OSError as error:
        raise PreconditionError(
            f"could not save the backups' password ({error}): make {file.parent} writable"
        ) from error


def _print_status(status: Status) -> None:
    for line in (*status.outcomes, *status.details):
        _say(line)
    _print_section("Still exposed:", status.exposures)


def _turn_off(client: Client, stack: str, *, is_accepted: bool) -> None:
    status = steps.fetch_status(client, stack)
    if not status.is_protected:
        _say(f"`swarmd protect` has set nothing for {stack}.")
        return
    if not is_accepted:
        titles = ", ".join(home.title for home in status.homes) or stack
        problem = f"this ends the mirrors, fail-overs and backups that it has set for {titles}"
        confirm(problem, "end them", "--yes")
    steps.end_protection(client, stack)
    _say(f"{stack} is no longer protected. Its data, its backups and the pools stay.")


def _try_copies(client: Client, stack: str) -> None:
    problems = []
    for title, trial in steps.try_copies(client, stack, _say):
        if trial["Phase"] == "done":
            _say(f"The {title} works.")
        else:
            problems.append(one_line(f"the trial of the {title} {trial['Text']}"))
        for warning in trial.get("Warnings", ()):
            click.echo(f"  Warning: {one_line(warning)}")
    if problems:
        raise SeveralError(problems)
