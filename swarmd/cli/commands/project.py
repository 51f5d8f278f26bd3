"""`swarmd up`, `pull` and `down`: their flags and output.  The steps are in `swarmd.deploy`.

`up` plans a Compose project, *rehearses* the plan (the leader checks it without changing anything),
and applies it.  A *take-over* moves a project that Docker Compose runs into the swarm with its
data, and a *hand-back* returns the project to Compose.
"""

import functools
import math
import os
from collections.abc import Mapping, Sequence
from typing import Any
lazy from dataclasses import replace

import click

from swarmd.cli.command import Parsed, Session, SeveralError, command, repeated, switch
from swarmd.cli.commands._replacing import can_ask, confirm, confirm_replacement, replace_flag
from swarmd.cli.commands.stack.messages import PRINTED
from swarmd.cli.commands.stack.ttl import TtlPlan, ttl_flag
from swarmd.cli.commands.status import describe_missing_backups
from swarmd.cli.commands.swarms.release import deploy_in_order
from swarmd.cli.commands.up_git import git_flags
from swarmd.cli.flags.parse import positive_duration
from swarmd.cli.flags.project import project_flags
from swarmd.cli.plan.dry_run import check_values_flag, show_values_flag
from swarmd.cli.plan.project import ProjectPrinter, verbose_flag
from swarmd.cli.registry import auth_header
from swarmd.cli.warning_log import WarningLog
from swarmd.client.http import Client, Json
from swarmd.client.polling import Deadline, retry
from swarmd.deploy.messages import SILENT, Messages
from swarmd.deploy.remove import remove_app_record
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.lib.advice import NextStep
from swarmd.lib.golang import nanoseconds
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.deployment.project import Source
from swarmd.model.deployment.rollout import PullPolicy
lazy from swarmd import compose
lazy from swarmd.cli.commands._renamed import check_not_renamed
lazy from swarmd.cli.commands.stack.follow import stop_following
lazy from swarmd.cli.commands.stack.manage import remove_stacks
lazy from swarmd.cli.commands.stack.wait import wait_for
lazy from swarmd.cli.plan.run import CHANGES, show
lazy from swarmd.compose.dialects.relations import name_in
lazy from swarmd.compose.project.mounts import list_explicit_names
lazy from swarmd.deploy.commit import repeat_while_outdated
lazy from swarmd.deploy.down import (
    Scope,
    check_may_remove,
    describe_stale_folders,
    external_objects,
    find_scope,
    forget_homes,
    remove_volumes,
    skip_foreign_volumes,
)
lazy from swarmd.deploy.facts import fetch_project, look_at
lazy from swarmd.deploy.generated import list_generated, may_leave_data, remove_generated
lazy from swarmd.deploy.inputs import describe_undone_edits
lazy from swarmd.deploy.login_headers import Logins
lazy from swarmd.deploy.logins import limit_to_private
lazy from swarmd.deploy.pipeline import ProjectPlan, plan_project, plan_pull
lazy from swarmd.deploy.pool_moves import PoolMoves
lazy from swarmd.deploy.project import Asked, Project, find
lazy from swarmd.deploy.pulls import Puller
lazy from swarmd.deploy.request import Request
lazy from swarmd.deploy.revision import Deployment, terms_of
lazy from swarmd.deploy.ship.copies import PendingCopies
lazy from swarmd.deploy.take_over.hand_back import hand_back
lazy from swarmd.deploy.up import addresses, unnamed_volumes
lazy from swarmd.deploy.wording import FileNames


def _find_project(flags: Mapping[str, Any], *, needs_files: bool = True) -> Project:
    checkout: Project | None = flags.get("checkout")  # `--git` passes its checkout here.
    return checkout or find(Asked.from_flags(flags), os.environ, _warn, needs_files=needs_files)


def _open_project(
    session: Session, flags: Mapping[str, Any], *, needs_files: bool = True
) -> tuple[Project, Client]:
    project = _find_project(flags, needs_files=needs_files)
    session.follow_pin(project.pin)
    return project, session.client


def _warn(text: str) -> None:
    PRINTED.warn(in_lines(text))


@command("up", "[SERVICE...]", count=(0, None))
@project_flags()
@switch("--dry-run", text="Show what would change, without building or changing anything")
@show_values_flag
@repeated("--ignore-node", text="Assume that this unreachable node has none of the volumes")
@click.option("--node", help='Run the whole project on this node from now on; "" ends that')
@ttl_flag
@repeated("--scale", text="Run this many replicas, whatever the file says (SERVICE=NUM)")
@repeated(
    "--keep-files", text="At this mounted path, keep the volume's files and drop your changes"
)
@repeated(
    "--overwrite-files", text="At this mounted path, replace what the application has changed"
)
@switch(
    "--take-over", text="Replace the project's containers of Docker Compose, and keep their data"
)
@replace_flag
@switch("--no-deps", text="Leave out the services that the named ones depend on")
@switch("--remove-orphans", text="Remove the services that the files no longer have")
@click.option(
    "--pull",
    default="",
    help='When to pull images ("missing", "always", "never"); by default as `pull_policy` says',
)
@click.option(
    "--timeout", type=Parsed("duration", positive_duration), help='Wait at most this long ("10m")'
)
@click.option("-m", "--message", default="", help="A note for `stack history`")
@switch(
    "--with-registry-auth",
    default=None,
    text="Store your registry logins also for public images; with =false, for none",
)
@switch("--build", text="Build images even if their `pull_policy` asks for a pull")
@switch("--no-build", text="Build nothing: run the deployed build, or else the `image`")
@switch("-d", "--detach", text="End when the new tasks run, and not after their monitor period")
@switch("--wait", text="Wait for the monitor period, even with --detach")
@click.option(
    "--wait-timeout",
    type=click.IntRange(0),
    metavar="SECONDS",
    default=0,
    help="Like --timeout, but in seconds",
)
@switch("--force-recreate", text="Replace the tasks even if nothing has changed")
@switch("--quiet-build", text="Print no progress of builds")
@switch("--quiet-pull", text="Has no effect: nodes pull without printing")
@verbose_flag
@git_flags
def up(session: Session, names: list[str], /, **flags: Any) -> int:
    """Deploy a Compose project as `docker compose up` would run it, and wait for it.

    Mounted files travel with it, and services stay with their data.
    With names, it deploys those services and their dependencies, and leaves the others as they are.
    `x-swarmd-swarm: NAME` at the top of a file pins the project to that swarm.
    With --dry-run, the exit status is 0 if nothing would change, and 2 if something would.
    """
    request = _read_request(names, flags)
    project = _find_project(flags)

    def deploy(session: Session) -> int:
        printer = ProjectPrinter(FileNames(project.name), is_verbose=flags["verbose"])
        return repeat_while_outdated(
            lambda: _deploy(project, request, flags, session, printer), _warn
        )

    return deploy_in_order(session.split(project.pin), project.name, flags, deploy)


def _deploy(
    project: Project,
    request: Request,
    flags: Mapping[str, Any],
    session: Session,
    printer: ProjectPrinter,
) -> int:
    """Plan, confirm and deploy the project to one swarm, wait for it, and return the exit status."""
    deployment_options = terms_of(flags["message"], is_atomic=False, timeout=0)
    client = session.client
    plan, dry_run_outcome = _show_plan(client, project, request, flags, printer)
    # `swarmd run` sets this when it calls `up` to deploy a service's dependencies.
    is_for_run = flags.get("is_for_run", False)
    ttl = TtlPlan(client, project.name, flags["ttl"], is_deployed=bool(plan.data.swarm.services))
    ttl.check(is_take_over=request.take_over)
    if dry_run_outcome:
        return _show_preview(plan, printer.word_outcome(dry_run_outcome), changes_ttl=ttl.is_change)
    if not flags["replace"]:
        _ask_about_conflicts(plan)
    timeout = flags["timeout"] or flags["wait_timeout"] * nanoseconds("1s")
    is_detached = flags["detach"] and not flags["wait"]
    print_addresses_once = functools.cache(lambda: _print_addresses(client, project.name))
    # The pool is the file system in which a node keeps mirrored volumes.  Data that becomes
    # mirrored has to move there.
    pool_moves = PoolMoves(
        client, plan.data.swarm.services, {} if is_detached else plan.specs.services
    )
    get_deadline = functools.cache(lambda: Deadline(timeout / 1e9 or math.inf))
    wait_for_project = functools.partial(
        wait_for, client, timeout=timeout, is_brief=not printer.is_verbose, warnings=WarningLog()
    )

    def wait(deployment: Deployment, copies: PendingCopies) -> None:
        get_deadline()  # The first call starts the timeout.
        if is_for_run:
            copies.leave_to_leader()

        def on_started() -> None:
            copies.end_head_start()  # Copy images now: many users press Ctrl-C at the address.
            print_addresses_once()

        wait_for_project(
            deployment,
            is_quiet=False,
            is_start_enough=is_detached,
            on_started=None if is_for_run or is_detached else on_started,
        )

    deployment_options += ttl.terms
    deployment = plan.apply(
        deployment_options,
        printer.messages,
        is_build_quiet=flags["quiet_build"],
        on_accepted=ttl.start,
        wait=wait,
        is_rehearsed=True,
    )
    ttl.finish()
    if pool_moves.wait(printer.messages, get_deadline()):
        restarted_deployment = replace(deployment, revision=None)
        wait_for_project(restarted_deployment, is_quiet=True)
        click.echo("The data is in the pool, and the services run again.")
    if deployment.revision:  # The plan has already warned about the images that it could inspect.
        _warn_of_unnamed_volumes(client, plan.specs, deployment.unknown_images, printer)
    if not is_for_run:
        if hint := retry(lambda: describe_missing_backups(client, deployment.stack)):
            printer.messages.progress(hint)
        print_addresses_once()
    return 0


def _show_plan(
    client: Client,
    project: Project,
    request: Request,
    flags: Mapping[str, Any],
    printer: ProjectPrinter,
) -> tuple[ProjectPlan, Json | None]:
    """Plan, rehearse and print the deployment.  Return the plan, and its outcome in a dry run.

    The rehearsal lets the leader's warnings appear before anything changes.
    """
    request = replace(request, logins=_choose_logins(client, flags))
    request = _add_source(client, project, request, flags)
    warnings = list[str]()
    outcome = None
    plan = None
    title = f"Project {project.name}"
    try:
        plan = check_not_renamed(client, plan_project(client, project, request, warnings.append))
        is_for_run = flags.get("is_for_run", False)
        if is_for_run:
            plan.check_payloads_unchanged()
        warnings += plan.list_warnings()
        if flags["dry_run"] or flags["replace"]:  # Otherwise `_ask_about_conflicts` asks the user.
            conflict = plan.take_over.describe_conflict() if plan.take_over else ""
            undone_edits = one_line(describe_undone_edits(plan))
            warnings[:0] = filter(None, (conflict, undone_edits))  # These are printed first.
        if flags["dry_run"]:
            outcome = plan.preview(warnings.append).outcome(with_values=flags["show_values"])
        else:
            plan.rehearse(plan.specs, warnings.append)
    except SwarmError:
        if plan and not plan.take_over:
            # A take-over's plan would read as if Compose had been stopped.
            printer.print_plan(title, plan, warnings)
        for warning in warnings:  # A warning may explain the refusal.
            printer.warn(warning)
        raise
    if not is_for_run or _changes_services(plan):
        printer.print_plan(title, plan, warnings)
    else:
        for warning in plan.warnings:
            printer.warn(warning)
    return plan, outcome


def _ask_about_conflicts(plan: ProjectPlan) -> None:
    """Ask before Compose's data replaces the swarm's, or the console's edits are dropped."""
    if plan.take_over and (conflict := plan.take_over.describe_conflict()):
        handover = plan.request.deployed and plan.request.deployed.handover
        is_returned = handover and handover.is_returned  # The swarm gave the data to Compose.
        others = () if is_returned else (plan.take_over.advise_choosing_swarm(),)
        confirm(conflict, "go on with Compose's data", "--replace", others)
    if problem := one_line(describe_undone_edits(plan)):
        confirm(problem, "deploy your files as they are", "--replace to `swarmd up`")


def _add_source(
    client: Client, project: Project, request: Request, flags: Mapping[str, Any]
) -> Request:
    """Add the deployed project to the request, and ask before replacing its source.

    The source is where the project is deployed from: files, a git branch or an app's template.  A
    single commit of the project that the swarm follows counts as the same source.
    """
    deployed = fetch_project(client, project.name)
    if not deployed.is_replaced_by(Source.FILES, flags.get("commit_source")):
        return replace(request, source=deployed.source, deployed=deployed)
    if flags["dry_run"]:
        _warn(f"Project {project.name} {deployed.describe_source()}: this would replace it")
    else:
        confirm_replacement(project.name, deployed, is_given=flags["replace"])
    return replace(request, deployed=deployed)


def _changes_services(plan: ProjectPlan) -> bool:
    differences = plan.preview(SILENT.warn).outcome()["Differences"]
    return any(difference["Action"] for difference in differences)


def _read_request(names: list[str], flags: Mapping[str, Any]) -> Request:
    check_values_flag(flags)
    if flags["pull"] not in ("", *PullPolicy):
        raise InvalidArgumentError("--pull must be one of missing, always, never")
    if flags["build"] and flags["no_build"]:
        raise InvalidArgumentError("--build and --no-build exclude each other: leave one out")
    if flags["take_over"] and (names or flags["build"] or flags["pull"] == PullPolicy.ALWAYS):
        raise InvalidArgumentError(
            "--take-over moves the whole project, with the images that ran: leave out services, "
            "--build and --pull always until the next `swarmd up`"
        )
    return Request(
        names=names,
        with_dependencies=not flags["no_deps"],
        profiles=flags["profile"],
        ignored_nodes=flags["ignore_node"],
        node=flags["node"],
        scales=flags["scale"],
        pull=flags["pull"],
        build=flags["build"],
        force_recreate=flags["force_recreate"],
        take_over=flags["take_over"],
        no_build=flags["no_build"],
        remove_orphans=flags["remove_orphans"],
        keep_files=flags["keep_files"],
        overwrite_files=flags["overwrite_files"],
    )


def _choose_logins(client: Client, flags: Mapping[str, Any]) -> Logins | None:
    if flags["with_registry_auth"] is None:
        return limit_to_private(client, auth_header)
    return functools.cache(auth_header) if flags["with_registry_auth"] else None


def _warn_of_unnamed_volumes(
    client: Client, specs: compose.StackSpecs, names: frozenset[str], printer: ProjectPrinter
) -> None:
    if names:
        specs = replace(specs, services={name: specs.services[name] for name in names})
        for warning in retry(lambda: list(unnamed_volumes(client, specs))):
            printer.warn(warning)


def _print_addresses(client: Client, stack: str) -> None:
    service_addresses = retry(lambda: list(addresses(client, stack)))
    width = max((len(name) for name, _ in service_addresses), default=0)
    for name, address in service_addresses:
        click.echo(one_line(f"{name:<{width}}  {address}"))


def _show_preview(plan: ProjectPlan, outcome: Json, *, changes_ttl: bool = False) -> int:
    has_other_changes = changes_ttl or plan.tasks.starts_services
    if has_other_changes and not any(difference["Action"] for difference in outcome["Differences"]):
        click.echo("Nothing else would change.")
        return CHANGES
    return show(outcome, is_json=False)


@command("pull", "[SERVICE...]", count=(0, None))
@project_flags()
@repeated("--ignore-node", text="Assume that this unreachable node has none of the volumes")
@switch("--include-deps", text="Also pull for the services that the named ones depend on")
@switch("--ignore-buildable", text="Leave out all services that have `build`")
@switch("--ignore-pull-failures", text="Only warn of images that cannot be pulled")
@click.option(
    "--policy",
    default="always",
    help='Which images to pull ("missing", "always") (default "always")',
)
@switch("-q", "--quiet", text="Print no progress")
@switch("--dry-run", text="Only name the images")
def pull(session: Session, names: list[str], /, **flags: Any) -> None:
    """Pull the images of a Compose project on the nodes of its services.

    No service changes until the next `swarmd up`.
    """
    if flags["policy"] not in (PullPolicy.MISSING, PullPolicy.ALWAYS):
        raise InvalidArgumentError("--policy must be missing or always")
    project, client = _open_project(session, flags)
    request = Request(
        names=names,
        with_dependencies=flags["include_deps"],
        profiles=flags["profile"],
        ignored_nodes=flags["ignore_node"],
        build=flags["ignore_buildable"],
        logins=limit_to_private(client, auth_header),
    )
    puller = Puller(client, plan_pull(client, project, request), request.logins)
    problems = puller.pull(
        SILENT if flags["quiet"] else PRINTED,
        PullPolicy(flags["policy"]),
        is_dry_run=flags["dry_run"],
    )
    if problems and not flags["ignore_pull_failures"]:
        raise SeveralError(problems)
    for problem in problems:
        _warn(problem)


@command("down")
@project_flags(with_profile=False)
@switch("-v", "--volumes", text="Delete the project's volumes too, on all nodes")
@switch("--hand-back", text="Let Docker Compose run the project again, with the current data")
@switch("-y", "--yes", text="Accept the risks of a hand-back, or of deleting another folder's data")
@switch(
    "--remove-orphans",
    text="Also remove the services that the files lack and another folder has deployed",
)
@verbose_flag
def down(session: Session, _args: list[str], /, **flags: Any) -> None:
    """Remove the services, networks, secrets and configs of a Compose project.

    Its data and generated secrets stay, and `swarmd up` finds them again.  What the files call
    external stays, and so do data directories and volumes that they do not name, even with --volumes.
    """
    if flags["hand_back"] and flags["volumes"]:
        raise InvalidArgumentError("--hand-back gives the data to Compose: leave out --volumes")
    project, client = _open_project(session, flags, needs_files=False)
    try:
        loaded = None
        if project.texts:
            loaded = project.load_all() if flags["volumes"] else project.load()[0]
    except InvalidArgumentError as error:
        args = ("swarmd", "stack", "rm", project.name)
        error.with_steps(NextStep("remove it without its files", args, "all volumes stay"))
        raise
    if flags["hand_back"]:
        _hand_back(client, project.name, external_objects(loaded), is_accepted=flags["yes"])
        stop_following(client, project.name)
        return
    files_belong_to_project = bool(flags["file"]) or not flags["project_name"]  # as in Compose
    explicit_names = (
        list_explicit_names(loaded, project.name) if loaded and files_belong_to_project else None
    )
    printer = ProjectPrinter(
        FileNames(project.name, explicit=explicit_names), is_verbose=flags["verbose"]
    )
    messages = PRINTED._replace(progress=printer.messages.progress)
    scope = find_scope(
        client,
        project,
        loaded,
        are_its_files=files_belong_to_project,
        removes_orphans=flags["remove_orphans"],
    )
    for warning in scope.describe_staying():
        _warn(warning)
    if flags["volumes"]:
        _remove_with_volumes(session, scope, messages, is_accepted=flags["yes"])
        return
    stale_folder_notes = describe_stale_folders(client, project.name, loaded, scope.staying)
    _remove_services(session, scope, messages)
    for line in stale_folder_notes:
        click.echo(line)


def _remove_services(
    session: Session, scope: Scope, messages: Messages, kept_secrets: Sequence[str] = ()
) -> None:
    if scope.is_untouched:
        return
    kept_objects = scope.list_kept_objects(session.client) | {
        ("secret", name) for name in kept_secrets
    }
    stop_following(session.client, scope.stack)
    remove_stacks(
        session, [scope.stack], detach=False, purge=False, kept=kept_objects, messages=messages
    )


def _remove_with_volumes(
    session: Session, scope: Scope, messages: Messages, *, is_accepted: bool
) -> None:
    client = session.client
    stack = scope.stack
    loaded = scope.loaded
    swarm = look_at(client, stack)
    volume_listing = swarm.volumes()
    named_volumes, spared_volumes = scope.split_volumes(swarm)
    handover = fetch_project(client, stack).handover
    is_returned = bool(handover and handover.is_returned)
    if is_returned:
        click.echo("Docker Compose has the project's data, so only old copies are deleted.")
        named_volumes = [volume for volume in named_volumes if volume["State"] == "old copy"]
    volumes = list(skip_foreign_volumes(stack, named_volumes, PRINTED))
    check_may_remove(client, stack, swarm, volumes)
    doubt = scope.find_doubt(volumes)
    if doubt and not is_accepted and (doubt.is_likely or can_ask()):
        confirm(doubt.text, "delete that data all the same", "--yes")
    generated_secrets = scope.select_secrets(
        list_generated(client, stack, external_objects(loaded))
    )
    _remove_services(session, scope, messages, generated_secrets)
    for volume in spared_volumes:
        PRINTED.progress(scope.describe_spared(volume))
    nodes_keeping_volumes, problems = remove_volumes(client, stack, volumes, messages)
    for node in volume_listing["Missing"]:
        nodes_keeping_volumes.add(node["NodeID"])
        name = node["Hostname"] or node["NodeID"]
        problems.append(
            f"the volumes on {name} stay, because {node['Error']}: run this again later"
        )
    declared = loaded.model["services"] if loaded else ()
    service_names = [name_in(stack, name) for name in declared]
    # Unpin the services from the nodes that had their data.
    forget_homes(
        client,
        swarm,
        service_names,
        volumes,
        nodes_keeping_volumes,
        scope.list_kept_homes(spared_volumes),
    )
    # If `down` has only the project's name and not its files, a volume that stays is no reason to
    # keep the app's record.  The volume may be left over from an earlier version of the app.
    has_remains = bool(
        nodes_keeping_volumes or scope.staying or (spared_volumes and scope.are_its_files)
    )
    if not has_remains:
        remove_app_record(client, stack, PRINTED)
    if generated_secrets:
        has_data = may_leave_data(stack, swarm, loaded if scope.are_its_files else None, volumes)
        remove_generated(
            client, generated_secrets, PRINTED, has_data=has_data or is_returned or has_remains
        )
    if problems:
        raise SeveralError(problems)


def _hand_back(
    client: Client, stack: str, external: set[tuple[str, str]], *, is_accepted: bool
) -> None:
    def ask(risks: Sequence[str], alternative: str) -> None:
        for risk in risks:
            _warn(one_line(risk))
        if not is_accepted:
            problem = "the hand-back has the risks above"
            if alternative:
                problem += f". For containers with the current images and settings: {alternative}"
            confirm(one_line(problem), "hand it back as it is", "--yes")

    hand_back(client, stack, external, PRINTED, ask)
