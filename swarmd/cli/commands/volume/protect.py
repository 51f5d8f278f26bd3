"""`swarmd protect`: lets the data of a stack or a service survive the loss of a host.

It sets up a *mirror* (a copy of the volumes on a second node), a fail-over when the host dies, and
backups.  A *trial* tests those copies by starting the services on clones of them.  This module has
the flags and output; `steps` makes the requests.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import click
lazy import msgspec

from swarmd.cli.command import Parsed, Session, SeveralError, command, switch
from swarmd.cli.flags.project import OPTIONS, project_flags
from swarmd.client.http import ApiError, Client
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.golang import size_bytes
from swarmd.lib.printable import one_line
from swarmd.model.setting_types import LOCATION
from swarmd.model.settings import BACKUP_TO
lazy from swarmd.cli.commands._replacing import confirm
lazy from swarmd.cli.commands.daily.target import Target
lazy from swarmd.cli.commands.volume import _backup_keys as backup_keys
lazy from swarmd.deploy import protect as steps
lazy from swarmd.deploy.project import NoProjectError
lazy from swarmd.model.storage.credentials import format_key_command
lazy from swarmd.model.storage.protection import NO_BACKUP, Options, Plan, Status


class _Swarm(NamedTuple):
    """What the command needs to know of the swarm."""

    #: where the swarm keeps its backups; empty if it has no such place
    location: str
    #: where this machine keeps the password of the backups
    file: Path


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
    help='Where the swarm keeps backups ("s3:URL", "sftp:HOST:/DIR", "/DIR"); name it again for new keys',
)
@click.option(
    "--pool-size",
    type=Parsed("bytes", size_bytes),
    help='Fixed size of each new pool\'s file ("50G"), which otherwise grows; with 0, none is made',
)
@click.option(
    "--pool-device", multiple=True, help='Format an empty device as a pool ("host1=/dev/sdb")'
)
@switch("--dry-run", text="Say where the data stands and what a run would do, without doing it")
@switch("--trial", text="Start the services on clones of their copies, and say whether they work")
@switch("--off", text="End the protection, and delete no data")
@switch("-y", "--yes", text="Accept the plan without a question")
def protect(session: Session, args: list[str], /, **flags: Any) -> None:
    """Let a stack or a service survive a dead host, with a mirror, a fail-over and backups.

    Without a name, it takes the Compose project here.  It shows its plan, asks once, and waits for
    the first copies.  The protection outlasts deployments, and covers the volumes that they add.
    Run it again after you have added hosts.  With --backup-to for S3, it takes AWS_ACCESS_KEY_ID
    and AWS_SECRET_ACCESS_KEY from the environment.  That also changes the keys, from any folder.
    """
    has_options = any(flags[name] for name in ("backup_to", "pool_size", "pool_device"))
    has_setup_flags = has_options or flags["dry_run"]
    if sum((has_setup_flags, flags["trial"], flags["off"])) > 1:
        raise InvalidArgumentError("--trial and --off each go alone: run one command for each")
    project_flag_names = [str(option.name) for option in OPTIONS]
    given_project_flags = {name: flags[name] for name in project_flag_names if flags.get(name)}
    session.project_flags = {**session.project_flags, **given_project_flags}
    if args and session.project_flags:
        raise InvalidArgumentError(
            "name a stack or a service, or choose a project by flags: not both"
        )
    try:
        stack = args[0] if args else _find_project(session)
    except NoProjectError:
        may_mean_keys = flags["backup_to"] and not session.project_flags
        if not (may_mean_keys and _renew_keys(session.client, _inspect(session.client), flags)):
            raise
        _say("There is no project in this folder, so this concerned only the keys.")
        return
    client = session.client
    swarm = _inspect(client)
    if flags["trial"]:
        _try_copies(client, stack)
    elif flags["off"]:
        _turn_off(client, stack, is_accepted=flags["yes"])
    elif flags["dry_run"]:
        _show_dry_run(client, swarm, stack, flags)
    else:
        _turn_on(client, swarm, stack, flags)


def _inspect(client: Client) -> _Swarm:
    """Fetch what the command needs to know of the swarm.

    Raises PreconditionError if the user lacks the rights.
    """
    if client.is_limited():
        raise PreconditionError(
            "protecting data needs the role administer: ask an administrator to run this"
        )
    swarm = client.get("/swarm")
    label = (swarm["Spec"].get("Labels") or {}).get(BACKUP_TO, "")
    location = label and LOCATION.parse(BACKUP_TO, label)
    return _Swarm(location, backup_keys.locate_file(swarm["ID"]))


def _find_project(session: Session) -> str:
    try:
        return Target(session).project.name
    except NoProjectError as error:
        raise NoProjectError(f"{error}, or name a stack or a service") from error


def _read_options(flags: Mapping[str, Any]) -> Options:
    return Options(
        location=flags["backup_to"],
        pool_bytes=flags["pool_size"],
        devices=dict(map(_parse_device, flags["pool_device"])),
        is_dry_run=flags["dry_run"],
    )


def _turn_on(client: Client, swarm: _Swarm, stack: str, flags: Mapping[str, Any]) -> None:
    options = _read_options(flags)
    if options.location and not swarm.location:
        credentials = backup_keys.make_first_credentials(swarm.file, options.location)
        options = msgspec.structs.replace(options, credentials=credentials)
    # Renew the keys before planning: a plan needs working keys, and a host that is down makes the
    # plan fail but must not prevent the renewal.
    is_renewed = _renew_keys(client, swarm, flags)
    steps.await_deployment(client, stack, _say)
    plan = steps.plan_protection(client, stack, options)
    _print_plan(stack, plan)
    if (plan.lines or plan.costs) and not flags["yes"]:
        state = "only the keys have been renewed" if is_renewed else "nothing has changed yet"
        confirm(state, f"protect {stack}", "--yes")
    if plan.creates_repository:
        backup_keys.save_privately(swarm.file, options.credentials.encode())
    try:
        status = steps.apply_protection(client, stack, plan, options, _say)
        _print_status(status)
    finally:
        if plan.creates_repository:
            _say(
                f"Copy {swarm.file} to a safe place outside the swarm: no backup opens without its "
                "password."
            )
    if not (plan.creates_repository or is_renewed):
        _describe_file(client, swarm)
    steps.check_copies(stack, status)


def _renew_keys(client: Client, swarm: _Swarm, flags: Mapping[str, Any]) -> bool:
    """Bring the swarm's keys and the file up to date, and return whether there was anything to do.

    The keys in the environment are used only if the user names the swarm's location.
    """
    given_location = flags["backup_to"]
    if not given_location or LOCATION.parse("--backup-to", given_location) != swarm.location:
        return False
    has_keys = backup_keys.has_exported_keys(swarm.location)
    new_keys, lines = backup_keys.plan_renewal(client, swarm.file, swarm.location)
    if has_keys and not new_keys.keys:
        _say("The swarm has these keys already.")
    _print_section(f"To renew the keys of {swarm.location}:", lines)
    if flags["dry_run"] or not lines:
        return bool(lines)
    if not flags["yes"]:
        confirm("nothing has changed yet", "renew the keys", "--yes")
    # Write the file before sending the keys.  Once the swarm has the new keys, nothing is then left
    # for a second run to do.
    text = backup_keys.fetch_checked_credentials(client, new_keys)
    if copy := backup_keys.keep_other_password(swarm.file, text):
        _say(f"The former file had another password, which may open earlier backups: see {copy}.")
    backup_keys.save_privately(swarm.file, text.encode())
    _say(f"Copy {swarm.file} to a safe place outside the swarm: a rebuild needs its present keys.")
    if new_keys.keys:
        client.post(backup_keys.KEYS, msgspec.to_builtins(new_keys))
        _say("The swarm has the new keys. Only operations that are under way use the former ones.")
    return True


def _describe_file(client: Client, swarm: _Swarm) -> None:
    """Say where this machine keeps the backups' credentials, or warn if that file is outdated."""
    if swarm.location and backup_keys.is_file_outdated(client, swarm.file):
        _say(
            f"{swarm.file} lacks the swarm's present keys or password, so a rebuild with it may "
            f"fail. To renew it, run `{format_key_command(swarm.location)}` without keys in the "
            "environment."
        )
    elif swarm.file.exists():
        _say(f"The password of the backups is in {swarm.file}.")


def _show_dry_run(client: Client, swarm: _Swarm, stack: str, flags: Mapping[str, Any]) -> None:
    """Print the status of the protection, and then what a real run would do.

    The plan comes last, because it needs answers from other hosts than the leader, and so may fail.
    """
    options = _read_options(flags)
    status = steps.fetch_status(client, stack)
    if not status.is_protected:
        _say(f"`swarmd protect` has set nothing for {stack}.")
    if options.location:
        exposures = [text for text in status.exposures if text != NO_BACKUP]
        status = msgspec.structs.replace(status, exposures=exposures)
    _print_status(status)
    waits = [f"{home.title}: {home.waits_for}" for home in status.homes if home.waits_for]
    _print_section("Not complete:", waits)
    if not _renew_keys(client, swarm, flags):
        _describe_file(client, swarm)
    try:
        _print_plan(stack, steps.plan_protection(client, stack, options))
    except ApiError as error:
        _say(f"A run cannot be planned now: {error.message.rpartition(' desc = ')[2]}")


def _print_plan(stack: str, plan: Plan) -> None:
    _print_section(f"To protect {stack}:", plan.lines)
    _print_section("What it costs:", plan.costs)
    _print_section("What it leaves without a copy:", plan.gaps)


def _parse_device(text: str) -> tuple[str, str]:
    node, _, device = text.partition("=")
    if not (node and device.startswith("/dev/")):
        raise InvalidArgumentError(f"--pool-device {text}: write HOST=/dev/NAME")
    return node, device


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
