"""`swarmd stop`, `start` and `restart`.  The leader carries them out, and these commands wait."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

import click

from swarmd.cli.board import Board
from swarmd.cli.command import Session, command, switch
from swarmd.cli.warning_log import WarningLog
from swarmd.client.http import Client, Json, filters, path
from swarmd.client.nodes import list_down_nodes
from swarmd.client.polling import Deadline, poll
from swarmd.defaults import STOP_GRACE
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.settings import BACKUP, BACKUP_COMMAND
lazy from swarmd import compose
lazy from swarmd.cli.commands.daily.target import Target, get_container_id, has_ended, warn
lazy from swarmd.compose import model
lazy from swarmd.compose.dialects.relations import in_start_order
lazy from swarmd.compose.selection import chosen

_POLL_INTERVAL_S = 0.2
#: How long a stop may take beyond its hooks and its grace period.
_STOP_MARGIN_S = 60
_DRY_RUN = switch("--dry-run", text="Only name the services")
_RENEW = switch("-V", "--renew-anon-volumes", text="Discard the data of anonymous volumes")
_WAIT_TIMEOUT = click.option(
    "--wait-timeout",
    type=click.IntRange(0),
    metavar="SECONDS",
    default=900,
    help="Seconds to wait for the start; 0 for no limit (default 900)",
)


def _add_stop_flags[F: Callable[..., Any]](function: F) -> F:
    for add in (
        _DRY_RUN,
        _RENEW,
        click.option(
            "-t",
            "--timeout",
            type=int,
            metavar="SECONDS",
            help="Minimum time that a task gets to stop",
        ),
    ):
        function = add(function)
    return function


@command("stop", "[SERVICE...]", count=(0, None))
@_add_stop_flags
def stop(session: Session, names: list[str], /, **flags: Any) -> None:
    """Stop services of a Compose project, until `swarmd start` or `up`."""
    target = Target(session)
    services = _select_in_order(target, target.load(names), names)
    _check_stop(target, services, flags)
    for service in reversed(services):
        if _send_order(target, service, "stop", flags):
            _wait_until_stopped(target, service)
        labels = service["Spec"]["Labels"]
        if labels.get(BACKUP) and labels.get(BACKUP_COMMAND):
            warn(
                f"{target.shorten(service)} gets no backups until it starts: a dump needs its task"
            )


@command("start", "[SERVICE...]", count=(0, None))
@_RENEW
@_DRY_RUN
@switch("--wait", text="Has no effect: the command always waits")
@_WAIT_TIMEOUT
def start(session: Session, names: list[str], /, **flags: Any) -> None:
    """Start the stopped and exited tasks of services, and of those that they depend on."""
    target = Target(session)
    if (loaded := target.load(names)) and (
        declared_names := loaded.model["services"].keys() & names
    ):
        needed = chosen(loaded, sorted(declared_names), with_dependencies=True)
        names = [*names, *filter(target.find, sorted(needed))]
    services = _select_in_order(target, loaded, names, must_exist=True)
    if not flags["renew_anon_volumes"]:
        volumes = target.client.get("/swarmd/volumes")["Volumes"]
        _check_anonymous(
            target, services, [volume for volume in volumes if volume["State"] == "idle"]
        )
    starting_services = [
        service for service in services if _send_order(target, service, "start", flags)
    ]
    _warn_of_mounted_files(target, loaded, starting_services)
    _wait_until_started(target, starting_services, flags["wait_timeout"])


@command("restart", "[SERVICE...]", count=(0, None))
@_add_stop_flags
@switch("--no-deps", text="Leave out the services that depend on these with `restart: true`")
@_WAIT_TIMEOUT
def restart(session: Session, names: list[str], /, **flags: Any) -> None:
    """Stop all tasks of services, and start them as they are deployed.

    `swarmd service update --force` replaces one task at a time instead.
    """
    target = Target(session)
    if (loaded := target.load(names)) and not flags["no_deps"]:
        names = [*names, *filter(target.find, _add_restart_dependents(loaded, names))]
    services = _select_in_order(target, loaded, names, must_exist=True)
    _check_stop(target, services, flags)
    starting_services = [
        service for service in services if _send_order(target, service, "restart", flags)
    ]
    _warn_of_mounted_files(target, loaded, starting_services)
    _wait_until_started(target, starting_services, flags["wait_timeout"])


def _warn_of_mounted_files(
    target: Target, loaded: compose.Loaded | None, services: Sequence[Json]
) -> None:
    """Warn that edits of mounted files need `up`, though under Compose a restart applies them."""
    declared_services = loaded.model["services"] if loaded else {}
    if names := [
        name
        for name in map(target.shorten, services)
        if name in declared_services and _has_project_files(declared_services[name])
    ]:
        warn(f"Edits of mounted files arrive only with `swarmd up {' '.join(names)}`.")


def _has_project_files(service: model.Service) -> bool:
    has_binds = any(mount.get("is_relative") for mount in service.get("volumes", ()))
    return has_binds or bool(service.get("configs") or service.get("secrets"))


def _add_restart_dependents(loaded: compose.Loaded, names: Collection[str]) -> list[str]:
    """Return these services, and those that depend on them with `restart: true`."""
    restarted = list(names)
    for name in in_start_order(loaded.model["services"]):
        dependencies: Any = loaded.model["services"][name].get("depends_on")
        if isinstance(dependencies, dict) and any(
            (dependencies.get(other) or {}).get("restart") for other in restarted
        ):
            restarted.append(name)
    return restarted


def _select_in_order(
    target: Target, loaded: compose.Loaded | None, names: Sequence[str], *, must_exist: bool = False
) -> list[Json]:
    """Return the named services, dependencies first.

    Without names, return the services of the files' active profiles.
    """
    order = in_start_order(loaded.model["services"]) if loaded else []
    named = [name for name in order if name in names or not names]
    services = target.select([*named, *names])
    missing = [name for name in names if not target.find(name)]
    if must_exist and (missing or not services):
        what = ", ".join(missing) or f"the project {target.project.name}"
        raise PreconditionError(f"{what} is not deployed").with_steps(
            NextStep("deploy it", ("swarmd", "up"))
        )
    return services


def _get_grace_s(service: Json) -> float:
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    return float(container.get("StopGracePeriod", STOP_GRACE) / 1e9)


def _check_stop(target: Target, services: Sequence[Json], flags: Mapping[str, Any]) -> None:
    """Refuse a `--timeout` above a service's grace period, and a stop that would lose a volume."""
    if flags["timeout"] is not None:
        for service in services:
            grace_s = _get_grace_s(service)
            text = f"{target.shorten(service)} gets {grace_s:g} s to stop, whatever --timeout says"
            if not 0 <= flags["timeout"] <= grace_s:
                raise InvalidArgumentError(
                    f"{text}: set its stop_grace_period, or leave out the flag"
                )
            if flags["timeout"] < grace_s:
                warn(text)
    if services and not flags["renew_anon_volumes"]:
        _check_volumes(target, services)
    plain = (service for service in services if service["Spec"]["Labels"].get(COMPOSE) != "yes")
    if names := ", ".join(map(target.shorten, plain)):
        warn(f"{names}: only the files in volumes stay, as for any service of a swarm.")


def _check_anonymous(target: Target, services: Sequence[Json], volumes: Sequence[Json]) -> None:
    """Raise PreconditionError if a service uses an anonymous volume, which a new task would lose."""
    anonymous = (volume for volume in volumes if volume["IsAnonymous"] and not volume.get("IsKept"))
    service_names_with_data = {
        task.partition(".")[0] for volume in anonymous for task in volume["UsedBy"]
    }
    if names := [
        target.shorten(service)
        for service in services
        if service["Spec"]["Name"] in service_names_with_data
    ]:
        raise PreconditionError(
            f"{', '.join(names)} would lose the data of a volume without a name, because new tasks "
            "get an empty one. Beside the project's files, `swarmd up` names such a volume and keeps "
            "its data, or says why it cannot. To give the data up, add --renew-anon-volumes"
        )


def _check_volumes(target: Target, services: Sequence[Json]) -> None:
    listed = target.client.get("/swarmd/volumes")
    _check_anonymous(target, services, listed["Volumes"])
    tasks = (task for task in target.list_tasks(services) if task["DesiredState"] == "running")
    node_ids = {task["NodeID"] for task in tasks if get_container_id(task)}
    for node in listed["Missing"]:
        if node["NodeID"] in node_ids:
            raise PreconditionError(
                f"{node['Hostname']} does not list its volumes ({node['Error']}), so data without a "
                "name could be lost there: try again when it answers, or add --renew-anon-volumes"
            )


def _send_order(target: Target, service: Json, verb: str, flags: Mapping[str, Any]) -> bool:
    """Ask the leader to "stop", "start" or "restart" the service, and return True.

    In a dry run, only print what would be done, and return False.
    """
    if flags["dry_run"]:
        warn(f"Would {verb} {target.shorten(service)}")
        return False
    target.client.post(path("swarmd", "services", service["ID"], verb))
    return True


def _wait_until_stopped(target: Target, service: Json) -> None:
    name = target.shorten(service)
    advice = f"The stop of {name} goes on, and other services may still run: run this again"
    for tasks, down_node_ids in poll(
        lambda: (target.list_tasks([service]), list_down_nodes(target.client)),
        interval_s=_POLL_INTERVAL_S,
        timeout_s=2 * _get_grace_s(service) + _STOP_MARGIN_S,
        advice=advice,
    ):
        remaining = [task for task in tasks if not has_ended(task)]
        if all(task.get("NodeID") in down_node_ids for task in remaining):
            if remaining:
                warn(f"{name} may still run on a node that is down, and stops when that returns")
            warn(f"{name}  stopped")
            return
    raise PreconditionError(f"{name} has not stopped yet: see `swarmd ps {name}`")


def _wait_until_started(target: Target, services: Sequence[Json], timeout_s: int) -> None:
    """Print each change of the services' verdicts: the leader's reports of how their start goes.

    Raises PreconditionError if a service fails to start.
    """
    pending_names = {service["ID"]: target.shorten(service) for service in services}
    shown_lines = set()
    warnings = WarningLog()
    board = Board(is_quiet=True)
    deadline = Deadline(timeout_s or math.inf)
    answers = poll(
        lambda: target.client.get(path("swarmd", "stacks", target.project.name, "progress")),
        interval_s=_POLL_INTERVAL_S,
        advice=f"The start goes on: see `swarmd stack ps {target.project.name}`",
    )
    while pending_names:
        if deadline.has_passed:
            raise PreconditionError(
                f"the start of {', '.join(pending_names.values())} goes on, but --wait-timeout "
                f"{timeout_s} has passed: see `swarmd stack ps {target.project.name}`"
            )
        verdicts = {verdict["ID"]: verdict for verdict in next(answers)["Services"]}
        for service_id, name in list(pending_names.items()):
            if (verdict := verdicts.get(service_id)) is None:
                raise PreconditionError(f"{name} was removed meanwhile").with_steps(
                    NextStep("deploy it again", ("swarmd", "up"))
                )
            if verdict.get("IsStopped"):
                raise PreconditionError(
                    f"{name} was stopped meanwhile: see `swarmd history {verdict['Name']}`"
                )
            warnings.print_new(board, name, verdict.get("EngineWarnings", ()))
            has_failed = verdict["State"] == "failed"
            if has_failed and not _wait_for_replicas(target.client, service_id, deadline):
                advice = f"see `swarmd service explain {verdict['Name']}`"
                raise PreconditionError(one_line(f"{name} failed: {verdict['Cause']}; {advice}"))
            if (line := one_line(f"{name}  {verdict['Text']}")) not in shown_lines:
                shown_lines.add(line)
                warn(line)
            if verdict["State"] in ("done", "waiting", "failed") or verdict.get("HasStarted"):
                del pending_names[service_id]


def _wait_for_replicas(client: Client, service_id: str, deadline: Deadline) -> bool:
    """Return whether all replicas come up although the service's last update has failed.

    The leader's verdict stays "failed" after such an update, even if the restart succeeds.
    """
    query = {"status": "true", **filters({"id": [service_id]})}
    for services in poll(
        lambda: client.list("/services", query),
        interval_s=_POLL_INTERVAL_S,
        timeout_s=_STOP_MARGIN_S,
    ):
        if deadline.has_passed or not services:
            break
        if services[0].get("UpdateStatus", {}).get("State", "completed") == "completed":
            break
        counts = services[0]["ServiceStatus"]
        if counts["RunningTasks"] >= counts["DesiredTasks"]:
            return True
    return False
