"""`swarmd stack deploy` and `plan`: their flags and output.  The steps are in `swarmd.deploy`."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from swarmd.cli.command import (
    Parsed,
    Session,
    command,
    given_names,
    repeated,
    switch,
)
from swarmd.cli.commands.stack.manage import valid_name
from swarmd.cli.commands.stack.messages import PRINTED
from swarmd.cli.flags.parse import positive_duration
from swarmd.cli.plan.dry_run import show_values_flag
from swarmd.cli.registry import auth_header
from swarmd.client.files import payload_data
from swarmd.client.http import Client, Json
from swarmd.client.planned import PlannedClient
from swarmd.deploy.messages import Messages, record_warnings
from swarmd.errors import InvalidArgumentError, PreconditionError
lazy from swarmd import compose
lazy from swarmd.cli.commands.stack.files import find_pin, folder_of, load_with_files
lazy from swarmd.cli.commands.stack.wait import wait_for
lazy from swarmd.cli.plan.run import record, show
lazy from swarmd.deploy.commit import Commit
lazy from swarmd.deploy.revision import DeploymentClient, apply_plan, has_progress, terms_of
lazy from swarmd.deploy.ship import build_and_ship
lazy from swarmd.deploy.ship.copies import PendingCopies
lazy from swarmd.deploy.steps import Options, deploy_stack, prepare, rehearse, send

#: The only flags that may be given together with `--plan`.
_WITH_A_PLAN = {"plan", "detach", "quiet", "atomic", "timeout", "message"}


def _add_flags[F: Callable[..., Any]](function: F) -> F:
    """Add the flags that decide what is deployed, which `deploy` and `plan` share."""
    for add in (
        click.option(
            "--resolve-image",
            default="always",
            help="Query the registry to resolve image digest and supported platforms "
            '("always", "changed", "never") (default "always")',
        ),
        switch("--build", text="Build the images here, and ship them without a registry"),
        switch("--prune", text="Prune services that are no longer referenced"),
        switch("--with-registry-auth", text="Send registry authentication details to Swarm agents"),
        repeated("--profile", text='Include the services of a profile, or "*" for all'),
        repeated("-c", "--compose-file", text='Path to a Compose file, or "-" to read from stdin'),
    ):
        function = add(function)
    return function


@command("deploy", "STACK", count=(1, 1))
@_add_flags
@switch(
    "-d",
    "--detach",
    default=None,
    text="Exit immediately instead of waiting for the stack services to converge (default true)",
)
@switch("-q", "--quiet", text="Suppress progress output")
@switch("--atomic", text="Wait, and roll the whole stack back if the deployment fails")
@click.option(
    "--timeout",
    type=Parsed("duration", positive_duration),
    help='Wait at most this long ("10m"); with --atomic, the stack is then rolled back',
)
@click.option("-m", "--message", default="", help="A note for `stack history`")
@click.option("--plan", help="Apply a plan that `stack plan` has saved, instead of files")
@click.pass_context
def deploy(ctx: click.Context, session: Session, args: list[str], /, **flags: Any) -> None:
    """Deploy a new stack or update an existing stack."""
    stack = valid_name(args[0])
    timeout = flags["timeout"] or 0
    if flags["detach"] is None and (flags["atomic"] or timeout):
        flags["detach"] = False
    if flags["detach"] and timeout and not flags["atomic"]:
        raise InvalidArgumentError("--timeout bounds the wait: leave out --detach, or add --atomic")
    deployment_options = terms_of(flags["message"], is_atomic=flags["atomic"], timeout=timeout)
    loaded, files = _load(session, flags) if flags["plan"] is None else (None, [])
    if (deployment_options or timeout) and not has_progress(session.client, stack):
        raise PreconditionError(
            "--atomic, --timeout and --message need swarmd, and this daemon is Docker's"
        )
    client = session.client
    warnings = list[str]()
    copies = None
    if loaded is not None:
        if flags["build"]:
            copies = PendingCopies(client, stack)
        loaded = _build(client, stack, loaded, flags, PRINTED, copies=copies)
        messages = record_warnings(PRINTED, warnings.append)
        specs, options = _prepare(client, stack, loaded, flags, messages)
        commit = Commit(
            host=client.host, stack=stack, terms=deployment_options, files=files, warnings=warnings
        )
        deployment = deploy_stack(client, specs, options, commit, PRINTED)
    elif conflicting_flags := sorted((flags.keys() & given_names(ctx)) - _WITH_A_PLAN):
        flag = conflicting_flags[0].replace("_", "-")
        raise InvalidArgumentError(f"--{flag} conflicts with --plan: give it to `stack plan`")
    else:
        deployment = apply_plan(
            DeploymentClient(client.host, deployment_options), stack, flags["plan"], PRINTED
        )
    if flags["detach"] is False:
        wait_for(session.client, deployment, is_quiet=flags["quiet"], timeout=timeout)
        if copies:  # A detached command leaves the copying of images to the leader.
            copies.wait(PRINTED)


@command("plan", "STACK", count=(1, 1))
@_add_flags
@switch("--json", text="Print as JSON")
@show_values_flag
@click.option("--id-file", help="Write the ID of the saved plan to a file; empty if none was saved")
def plan(session: Session, args: list[str], **flags: Any) -> int:
    """Show what `stack deploy` would change, without changing it.

    The cluster keeps the plan for an hour, for `stack deploy --plan`.
    The exit status is 0 if nothing would change, 2 if something would, 1 for an error.
    """
    stack = valid_name(args[0])
    detached_flags = {**flags, "detach": True}
    loaded, files = _load(session, flags)
    loaded = _build(session.client, stack, loaded, flags, Messages(PRINTED.warn, PRINTED.warn))
    client = record(
        session,
        lambda dry_session: _send(dry_session.client, stack, loaded, detached_flags),
        is_json=flags["json"],
    )
    saved_plan = client.save(stack, files, PRINTED.warn, with_values=flags["show_values"])
    status = show(saved_plan, is_json=flags["json"])
    if saved_plan.get("ID") and not flags["id_file"]:
        command_line = f"swarmd stack deploy --plan {saved_plan['ID']} {stack}"
        click.echo(f"To apply this plan within an hour: {command_line}", err=flags["json"])
    if flags["id_file"]:
        _write_id(flags["id_file"], saved_plan.get("ID") or "")
    return status


def _load(session: Session, flags: Mapping[str, Any]) -> tuple[compose.Loaded, list[Json]]:
    """Load the files, and switch the session to the swarm to which they are pinned."""
    loaded, files = load_with_files(flags["compose_file"], flags["profile"])
    session.follow_pin(find_pin(flags["compose_file"], loaded, files))
    return loaded, files


def _build(
    client: Client,
    stack: str,
    loaded: compose.Loaded,
    flags: Mapping[str, Any],
    messages: Messages,
    *,
    copies: PendingCopies | None = None,
) -> compose.Loaded:
    """With --build, build and ship the images, and return the stack that uses them."""
    if flags["build"]:
        folder = folder_of(flags["compose_file"])
        is_quiet = flags.get("quiet", False)
        loaded = build_and_ship(
            client, stack, loaded, folder, messages, is_quiet=is_quiet, copies=copies
        )
    return loaded


def _write_id(file: str, plan_id: str) -> None:
    try:
        Path(file).write_text(plan_id)
    except OSError as error:
        raise InvalidArgumentError(f"cannot write {file}: {error.strerror}") from error


def deploy_files(client: Client, stack: str, files: Sequence[str], resolve_image: str) -> None:
    """Send what `stack deploy` sends with its default flags."""
    loaded, _ = load_with_files(files, ())
    flags = {"detach": True, "prune": False, "with_registry_auth": False}
    _send(client, valid_name(stack), loaded, {**flags, "resolve_image": resolve_image})


def _send(client: Client, stack: str, loaded: compose.Loaded, flags: Mapping[str, Any]) -> None:
    """Make the writes with this client, which is usually that of a dry run."""
    specs, options = _prepare(client, stack, loaded, flags, PRINTED)
    if not isinstance(client, PlannedClient):
        rehearse(client, specs, options)
    send(client, specs, options, PRINTED)


def _prepare(
    client: Client, stack: str, loaded: compose.Loaded, flags: Mapping[str, Any], messages: Messages
) -> tuple[compose.StackSpecs, Options]:
    specs = prepare(client, stack, loaded, payload_data, messages)
    if flags["detach"] is None:
        click.echo(
            "Since --detach=false was not specified, tasks will be created in the background.\n"
            "In a future release, --detach=false will become the default.",
            err=True,
        )
    return specs, Options(
        prune=flags["prune"],
        resolve_image=flags["resolve_image"],
        logins=auth_header if flags["with_registry_auth"] else None,
        is_awaited=flags["detach"] is False,
    )
