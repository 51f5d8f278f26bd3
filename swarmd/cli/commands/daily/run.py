"""`swarmd run`: runs one command with a service's settings, as `docker compose run` does.

The command runs in a temporary *one-off* service.  This module parses the flags, deploys missing
dependencies, and creates that service.  `attach` then starts it, and relays its input and output.
"""

import contextlib
import functools
import io
import os
import sys
from collections.abc import Mapping, Sequence
from typing import Any, cast
lazy from dataclasses import replace

import click

from swarmd.cli.command import Session, command, repeated, switch
from swarmd.cli.flags import parse
from swarmd.cli.registry import auth_header
from swarmd.client.files import text
from swarmd.client.http import path
from swarmd.client.planned import PlannedClient
from swarmd.client.services import warnings_of
from swarmd.deploy.messages import SILENT, Messages
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.project import Source
from swarmd.model.names import MAX_DNS_NAME
from swarmd.model.storage.volumes import SHARED_HOME, Spec
lazy from swarmd import compose
lazy from swarmd.cli.commands._renamed import check_not_renamed
lazy from swarmd.cli.commands.daily import terminal
lazy from swarmd.cli.commands.daily.attach import OneOff
lazy from swarmd.cli.commands.daily.deployed import derive_from_deployed, fetch_running_image
lazy from swarmd.cli.commands.daily.one_off import derive_spec
lazy from swarmd.cli.commands.daily.overrides import add_overrides
lazy from swarmd.cli.commands.daily.target import Target, is_running, warn
lazy from swarmd.cli.commands.project import up
lazy from swarmd.compose import api
lazy from swarmd.compose.convert import IMAGE_LABEL
lazy from swarmd.compose.dialects.relations import name_in
lazy from swarmd.compose.reading.envfile import parse_as_compose
lazy from swarmd.compose.selection import chosen
lazy from swarmd.deploy.commit import repeat_while_outdated
lazy from swarmd.deploy.facts import ClientFacts, fetch_project
lazy from swarmd.deploy.logins import limit_to_private
lazy from swarmd.deploy.pipeline import ProjectPlan, plan_project, start_servers
lazy from swarmd.deploy.request import Request
lazy from swarmd.deploy.sources import DeployedProject

_PULL = ("policy", "missing", "always", "never")


@command("run", "SERVICE [COMMAND] [ARG...]", count=(1, None), is_interspersed=False)
@switch("--build", text="Build the image, even if the service is deployed")
@repeated("--cap-add", text="Add Linux capabilities")
@repeated("--cap-drop", text="Drop Linux capabilities")
@switch("-d", "--detach", text="Run in the background, and print the one-off service's name")
@switch("--dry-run", text="Only check the command, and plan its dependencies")
@click.option("--entrypoint", help="Override the entry point")
@repeated("-e", "--env", text="Set environment variables")
@repeated("--env-from-file", text="Read environment variables from a file")
@switch("-i", "--interactive", default=True, text="Keep stdin open (default true)")
@repeated("-l", "--label", text="Add or override a label of the container")
@click.option("--name", default="", help="The one-off service's name within the project")
@switch("--no-deps", text="Do not deploy or start the services that it depends on")
@switch("-T", "--no-tty", "--no-TTY", "no_tty", text="Allocate no terminal")
@repeated("-p", "--publish", text="Publish a port")
@click.option(
    "--pull",
    type=click.Choice(_PULL),
    metavar="TEXT",
    help='When to pull images ("missing", "always", "never")',
)
@switch("-q", "--quiet", text="Print no progress")
@switch("--quiet-build", text="Print no progress of the build")
@switch("--quiet-pull", text="Has no effect: nodes pull without printing")
@switch("--remove-orphans", text="Remove the services that the files no longer have")
@switch("--rm", text="Remove the one-off service when the command has ended")
@switch("-P", "--service-ports", text="Publish the service's ports")
@switch("-t", "--tty", default=None, text="Allocate a terminal (default: if you have one)")
@switch("--use-aliases", text="Answer to the service's names in its networks")
@click.option("-u", "--user", default="", help="Run the command as this user")
@repeated("-v", "--volume", text="Mount a volume, a path of the node, or local files with :ro")
@click.option("-w", "--workdir", default="", help="Run the command in this directory")
def run(session: Session, args: list[str], /, **flags: Any) -> int:
    """Run a command once, with a service's image, variables, networks and volumes.

    It runs on the node that has the data, also before the first `up`.  In a followed project
    or an app, it takes the deployed service, and reads no files.  The exit status is the command's.
    """
    flags = _resolve_flags(flags)
    target = Target(session)
    if flags["name"] and target.find(flags["name"]):
        raise PreconditionError(f"the project has a service {flags['name']}: choose another --name")
    suffix = f"-run-{os.urandom(4).hex()}"
    stack = target.project.name
    name = name_in(stack, args[0])[: MAX_DNS_NAME - len(suffix)] + suffix
    name = name_in(stack, flags["name"]) if flags["name"] else name
    # Standard output is reserved for the command's own output.
    with contextlib.redirect_stdout(io.StringIO() if flags["quiet"] else sys.stderr):
        deployed = fetch_project(target.client, stack)
        if deployed.source is not Source.FILES:
            service_id = _create_from_deployed(target, name, args, flags, deployed)
        else:
            target = target if target.project.texts else Target(session, needs_files=True)
            service_id = repeat_while_outdated(lambda: _create(target, name, args, flags), warn)
    return OneOff(target, {"ID": service_id}, name, flags).run() if service_id else 0


def _resolve_flags(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the flags with `pull`, `env` and `tty` resolved.  Raises InvalidArgumentError."""
    if flags["publish"] and flags["service_ports"]:
        raise InvalidArgumentError("--service-ports and --publish are incompatible")
    if flags["detach"] and flags["rm"]:
        raise InvalidArgumentError("--rm has to wait for the command: leave out --detach or --rm")
    env_from_files = [
        f"{key}={value}"
        for file in flags["env_from_file"]
        for key, value in parse_as_compose(text(file), os.environ, name=file, warn=warn).items()
    ]
    has_input = flags["interactive"] and not flags["detach"]
    return {
        **flags,
        "pull": "" if flags["pull"] in (None, "policy") else flags["pull"],
        "env": [*env_from_files, *(parse.env(entry, os.environ) for entry in flags["env"])],
        "tty": terminal.choose_tty(
            is_asked=flags["tty"], is_refused=flags["no_tty"], has_input=has_input
        ),
    }


def _start_stopped(target: Target, names: Sequence[str]) -> None:
    """Start the named services that are stopped or have exited, without changing their specs."""
    stack = target.project.name
    # A verdict is the leader's report on the state of one service.
    stack_verdicts = ClientFacts(target.client, None).list_verdicts(stack)
    verdicts = {verdict["Name"]: verdict for verdict in stack_verdicts}
    verdicts_by_short_name = {
        name: verdicts[key] for name in names if (key := name_in(stack, name)) in verdicts
    }
    for verdict in verdicts_by_short_name.values():
        if verdict.get("IsStopped"):
            target.client.post(path("swarmd", "services", verdict["ID"], "start"))
    if exited := [
        name for name, verdict in verdicts_by_short_name.items() if verdict.get("StoppedSlots")
    ]:
        request = Request(names=exited, with_dependencies=False, profiles=target.profiles)
        plan = plan_project(target.client, target.project, request, SILENT.warn)
        start_servers(target.client, plan.tasks)


def _deploy_dependencies(
    target: Target, loaded: compose.Loaded, service: str, flags: Mapping[str, Any]
) -> None:
    """Deploy the missing dependencies of a service, and start the stopped ones.

    Deployed ones are not updated, because this machine's files may differ from the running
    project's.
    """
    dependencies = sorted(chosen(loaded, [service], with_dependencies=True) - {service})
    deployed = list(filter(target.find, dependencies))
    if deployed and not flags["dry_run"]:
        _start_stopped(target, deployed)
    if missing := [name for name in dependencies if name not in deployed]:
        forwarded_flags = [name for name in ("build", "dry_run", "remove_orphans") if flags[name]]
        args = [
            f"--pull={flags['pull']}",
            *(f"--{name.replace('_', '-')}" for name in forwarded_flags),
        ]
        root = click.get_current_context().find_root()
        with up.make_context("up", ["--detach", "--no-deps", *args, "--", *missing], root) as ctx:
            ctx.params["is_for_run"] = True
            up.invoke(ctx)
        del target.services  # Drop the cached list, so that a second plan finds them deployed.


def _check_data(
    target: Target, spec: Spec, args: Sequence[str], flags: Mapping[str, Any], *, is_new: bool
) -> None:
    """Protect the data that the one-off service shares with the original service.

    Refuse to run the service's default command while its single replica runs, because two servers
    would write to the same data.  Warn if the command may run another image than the deployed one.
    `is_new` says that the image is built or looked up anew for this run.
    """
    name = args[0]
    container = spec["TaskTemplate"]["ContainerSpec"]
    mounts = (mount for mount in container.get("Mounts", ()) if not mount.get("ReadOnly"))
    writable_sources = ", ".join(mount["Source"] for mount in mounts if "Source" in mount)
    if not writable_sources or SHARED_HOME not in spec["Labels"]:
        return
    service = target.find(name)
    if not service:
        return
    is_server = not args[1:] and flags["entrypoint"] is None
    if is_server and sum(map(is_running, target.list_tasks([service]))) == 1:
        raise PreconditionError(
            f"{name} is running, and a second server on {writable_sources} could damage that data"
        ).with_steps(
            NextStep("name a command"),
            NextStep(
                "stop it first",
                ("swarmd", "-p", target.project.name, "stop", name),
                "nothing serves meanwhile",
            ),
        )
    if is_new or spec["Labels"][IMAGE_LABEL] != service["Spec"]["Labels"].get(IMAGE_LABEL):
        warn(
            f"{name} may be deployed with another image. If this command migrates {writable_sources}, "
            f"run `swarmd up {name}` next: a start or restart would keep the former image."
        )


def _create_from_deployed(
    target: Target,
    name: str,
    args: Sequence[str],
    flags: Mapping[str, Any],
    deployed: DeployedProject,
) -> str:
    """As `_create`, but from the deployed service.  It changes nothing else in the swarm."""
    spec = derive_from_deployed(target, name, args, flags, deployed.describe_source())
    _check_data(target, spec, args, flags, is_new=False)
    client = PlannedClient(target.client.host) if flags["dry_run"] else target.client
    headers = auth_header(spec["TaskTemplate"]["ContainerSpec"]["Image"])
    created = client.post("/services/create", spec, None, headers)
    for warning in warnings_of(created, ""):
        warn(warning)
    if flags["dry_run"]:
        warn(f"Would run a command as {name}")
        return ""
    assert isinstance(created, dict)
    return str(created["ID"])


def _create(target: Target, name: str, args: Sequence[str], flags: Mapping[str, Any]) -> str:
    """Create the one-off service, after all that it needs; return its id, or "" in a dry run."""
    loaded, _ = target.project.load(target.profiles, args[:1])
    # Refuse an unknown service here, because an override would create it.
    chosen(loaded, args[:1], with_dependencies=False)
    project = add_overrides(target.project, args[0], flags, loaded.written["volumes"])
    if not flags["no_deps"]:
        _deploy_dependencies(target, loaded, args[0], flags)
    request = Request(
        names=args[:1],
        with_dependencies=False,
        profiles=target.profiles,
        pull=flags["pull"],
        build=flags["build"],
        logins=limit_to_private(target.client, auth_header),
        remove_orphans=flags["remove_orphans"],
        is_one_off=True,
    )
    plan = check_not_renamed(target.client, plan_project(target.client, project, request, warn))
    for warning in plan.list_warnings():
        warn(warning)
    is_new = plan.needs_build or bool(plan.options.lookups)
    plan = plan.with_specs(functools.partial(_derive_specs, plan, name, args, flags))
    _check_data(target, plan.specs.services[name], args, flags, is_new=is_new)
    plan.check_payloads_unchanged()
    if flags["dry_run"]:
        plan.rehearse(plan.specs)
        warn(f"Would run a command as {name}")
        return ""
    messages = Messages(progress=click.echo, warn=warn)
    is_quiet = flags["quiet"] or flags["quiet_build"]
    sent = plan.apply(
        (), messages, is_build_quiet=is_quiet, wait=lambda _sent, copies: copies.leave_to_leader()
    )
    (service_id,) = sent.service_ids
    return service_id


def _derive_specs(
    plan: ProjectPlan,
    name: str,
    args: Sequence[str],
    flags: Mapping[str, Any],
    specs: compose.StackSpecs,
) -> compose.StackSpecs:
    """Return the specs with the one-off service in place of the service that it derives from."""
    origin = name_in(specs.stack, args[0])
    spec = cast("api.ServiceSpec", derive_spec(specs.services[origin], name, args, flags))
    deployed = plan.data.swarm.services.get(origin, {"Labels": {}})
    if deployed["Labels"].get(IMAGE_LABEL) == spec["Labels"][IMAGE_LABEL]:
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = fetch_running_image(plan.client, origin)
    declared = {**specs.declared, f"service {name}": specs.declared[f"service {origin}"]}
    return replace(
        specs, services={name: spec}, declared=declared, left_out=(*specs.left_out, origin)
    )
