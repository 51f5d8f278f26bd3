"""`swarmd app install`, `upgrade` and `export`: flags and output.  The steps are in `swarmd.apps`.

An app is a stack that was installed from a template in a catalogue.  The swarm keeps a `Record` of
each app's template and parameters.
"""

import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click

from swarmd.cli.command import Parsed, Session, command, repeated, switch
from swarmd.cli.commands.app_catalogue import catalogue_flags, find_entry
from swarmd.cli.commands.stack.messages import PRINTED
from swarmd.cli.commands.status import describe_missing_backups
from swarmd.cli.flags.parse import positive_duration
from swarmd.cli.plan.differences import objects
from swarmd.cli.plan.dry_run import show_values_flag
from swarmd.cli.plan.run import CHANGES, print_lines, show
from swarmd.client.files import yaml_text
from swarmd.client.http import Client
from swarmd.client.polling import retry
from swarmd.deploy.messages import SILENT, Messages
from swarmd.errors import InvalidArgumentError
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.deployment.rollout import PullPolicy
lazy from swarmd.apps import install as apps
lazy from swarmd.apps.catalogue import confirm_source
lazy from swarmd.apps.export import export_for_swarm, export_plain
lazy from swarmd.apps.record import Record, fetch_record
lazy from swarmd.cli.commands.stack.wait import wait_for
lazy from swarmd.deploy.commit import repeat_while_outdated
lazy from swarmd.deploy.facts import look_at
lazy from swarmd.deploy.request import Request
lazy from swarmd.deploy.revision import Deployment
lazy from swarmd.deploy.up import addresses

_ESCAPED_MESSAGES = Messages(
    progress=lambda line: PRINTED.progress(in_lines(line)),
    warn=lambda line: PRINTED.warn(in_lines(line)),
)
_NAME_HELP = "The name of the stack (default: that of the template)"


def _choice_flags[F: Callable[..., Any]](function: F) -> F:
    for option in (
        click.option("--domain", default="", help="The host name at which the app answers"),
        repeated("--set", text="Set a parameter (NAME=VALUE, or NAME to take your variable)"),
        click.option("--override", help='Merge this Compose file over the template; "" for none'),
    ):
        function = option(function)
    return function


def _deploy_flags[F: Callable[..., Any]](function: F) -> F:
    duration = Parsed("duration", positive_duration)
    for option in (
        repeated("--allow", text='Give the app a grant that it asks for ("port=2222")'),
        repeated("--unset", text="Return a remembered parameter to its default"),
        switch("--new-passwords", text="Generate the passwords that the template has added"),
        switch("--abandon-data", text="Go on without the volumes that the template has dropped"),
        switch("--dry-run", text="Only show the plan; the exit status is 2 if it has changes"),
        show_values_flag,
        switch("-d", "--detach", text="End when the new tasks run"),
        click.option("--timeout", type=duration, help='Wait at most this long ("10m")'),
        click.option("--node", help='Run the whole app on this node from now on; "" ends that'),
        repeated("--ignore-node", text="Assume that this unreachable node has none of the volumes"),
        repeated("--keep-files", text="At this mounted path, keep what the app has changed"),
        repeated("--overwrite-files", text="At this mounted path, take the template's files"),
    ):
        function = option(function)
    return function


@command("install", "TEMPLATE", count=(1, 1))
@catalogue_flags
@click.option("--name", default="", help=_NAME_HELP)
@_choice_flags
@_deploy_flags
@click.option("--pull", default="", help='When to pull images ("missing", "always", "never")')
def install(session: Session, args: list[str], /, **flags: Any) -> int:
    """Install an app from the catalogue, or from a folder such as ./wiki.

    The swarm generates its passwords.
    """
    app = _make_app(args[0], flags, session.client)
    return _deploy(session.client, app, flags)


@command("upgrade", "APP", count=(1, 1))
@click.option("--catalogue", default="", help="Take the template from here from now on")
@_choice_flags
@switch("--discard-changes", text="Undo what was changed in its services since the last upgrade")
@_deploy_flags
@click.option("--pull", default="always", help='When to pull images (default "always")')
def upgrade(session: Session, args: list[str], /, **flags: Any) -> int:
    """Deploy the newest template and images of an app.

    Its parameters, passwords, data and backups stay.
    """
    record = apps.find_record(session.client, args[0])
    app = apps.upgraded_app(record, _read_choices(flags), _choose_source(record, flags))
    return _deploy(session.client, app, flags)


@command("export", "TEMPLATE|APP FOLDER", count=(2, 2))
@catalogue_flags
@click.option("--name", default="", help=_NAME_HELP)
@_choice_flags
@switch("--installed", text="Export the installed app of this name, with its parameters")
@switch("--swarm-secrets", text="Let the swarm generate the passwords; only swarmd can run that")
def export(session: Session, args: list[str], /, **flags: Any) -> None:
    """Write an app as a plain Compose project, with new passwords in its .env.

    An installed app keeps its secrets in the swarm, so only `swarmd up` can run it.
    """
    if not flags["installed"]:
        app = _make_app(args[0], flags)
    elif flags["name"]:
        raise InvalidArgumentError("an installed app has its name: omit --name")
    else:
        record = apps.find_record(session.client, args[0])
        app = apps.installed_app(record, _read_choices(flags), _choose_source(record, flags))
        app = apps.keep_settings(app, record, look_at(session.client, record.stack).services)
    if flags["installed"] or flags["swarm_secrets"]:
        write = export_for_swarm
        note = "Docker Compose cannot use its generated secrets."
    else:
        write = export_plain
        note = "Keep its .env, if it has one. Docker Compose ignores routes."
    write(app.project, app.record.stack, app.passwords, Path(args[1]))
    for warning in (*app.project.warnings, *app.project.original.notes):
        _ESCAPED_MESSAGES.warn(str(warning))
    click.echo(f"Wrote {args[1]}. {note}")
    click.echo("Read it first: `swarmd up` gives it all that it asks for.")


def _choose_source(record: Record, flags: Mapping[str, Any]) -> str:
    default = os.environ.get("SWARMD_CATALOGUE", "")
    return str(flags["catalogue"]) or confirm_source(record.source, default)


def _make_app(template: str, flags: Mapping[str, Any], client: Client | None = None) -> apps.App:
    entry = find_entry(template, flags)
    stack = flags["name"] or re.sub(r"[^a-z0-9]+", "-", entry.name.lower())
    existing_record = fetch_record(client, stack) if client else None
    return apps.new_app(entry, stack, _read_choices(flags), existing_record)


def _read_choices(flags: Mapping[str, Any]) -> apps.Choices:
    settings = {}
    for setting in flags["set"]:
        name, has_value, value = setting.partition("=")
        if not name or not (has_value or name in os.environ):
            raise InvalidArgumentError("--set takes NAME=VALUE, or an exported variable's name")
        settings[name] = value if has_value else os.environ[name]
    return apps.Choices(
        domain=flags["domain"],
        settings=settings,
        unset=flags.get("unset", ()),
        allows_new_passwords=flags.get("new_passwords", False),
        abandons_data=flags.get("abandon_data", False),
        discards_changes=flags.get("discard_changes", False),
        override=flags["override"] and yaml_text(flags["override"]),
    )


def _deploy(client: Client, app: apps.App, flags: Mapping[str, Any]) -> int:
    if flags["pull"] not in ("", *PullPolicy):
        raise InvalidArgumentError("--pull must be one of missing, always, never")
    request = Request(
        pull=flags["pull"],
        node=flags["node"],
        ignored_nodes=flags["ignore_node"],
        keep_files=flags["keep_files"],
        overwrite_files=flags["overwrite_files"],
    )
    return repeat_while_outdated(
        lambda: _try_deploy(client, app, request, flags), _ESCAPED_MESSAGES.warn
    )


def _try_deploy(client: Client, app: apps.App, request: Request, flags: Mapping[str, Any]) -> int:
    def wait(sent: Deployment, _copies: object) -> None:
        timeout = flags["timeout"] or 0
        wait_for(client, sent, is_quiet=False, timeout=timeout, is_start_enough=flags["detach"])

    with apps.plan_app(client, app, request, _ESCAPED_MESSAGES.warn) as plan:
        _print_plan(plan)
        outcome = plan.outcome
        if flags["show_values"]:
            outcome = plan.project.preview(SILENT.warn).outcome(with_values=True)
        if flags["dry_run"]:
            status = show(outcome, is_json=False)
            plan.check(flags["allow"])
            return CHANGES if plan.project.tasks.starts_services else status
        if not plan.app.is_new:
            print_lines(objects(outcome["Differences"]))
        plan.deploy(flags["allow"], _ESCAPED_MESSAGES, wait)
    _print_result(client, app)
    return 0


def _print_plan(plan: apps.AppPlan) -> None:
    for warning in plan.project.list_warnings():
        _ESCAPED_MESSAGES.warn(warning)
    record = plan.app.record
    title = f"App {record.stack}: {record.template} from {record.source} {record.commit[:12]}"
    for line in (title.rstrip(), *(f"  {line}" for line in plan.project.describe())):
        click.echo(one_line(line))
    if names := ", ".join(record.settings):
        click.echo(one_line(f"  these parameters are stored as plain text: {names}"))


def _print_result(client: Client, app: apps.App) -> None:
    stack = app.record.stack
    if hint := retry(lambda: describe_missing_backups(client, stack)):
        click.echo(hint)
    if app.is_new and app.record.secrets:
        names = ", ".join(f"{stack}_{name}" for name in app.record.secrets)
        click.echo(f"Its passwords are in the secrets {names}: see `swarmd secret reveal`.")
    for name, address in retry(lambda: list(addresses(client, stack))):
        click.echo(one_line(f"{name}  {address}"))
