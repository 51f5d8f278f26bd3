"""Finds the Compose project that a command is about, and its services and tasks in the swarm.

A *short name* is a service's name in the Compose file, such as `db` for `shop_db`.  A project is
*pinned* if its files name the swarm that it belongs to.  A *one-off* service is a temporary service
of `swarmd run`.  A slot is one replica, such as `db.1`.
"""

import os
import re
from collections.abc import Sequence
from functools import cached_property

import click

from swarmd import compose
from swarmd.cli.command import Session
from swarmd.cli.swarm_choice import PinError
from swarmd.client.http import Json, filters, path
from swarmd.compose.dialects.relations import name_in
from swarmd.deploy.project import Asked, NoProjectError, find, may_be_pinned
from swarmd.errors import ErrorCode, InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.printable import in_lines
from swarmd.model.deployment.project import ONE_OFF_OF_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL

_ENDED_STATES = ("complete", "shutdown", "failed", "rejected", "orphaned", "remove")


def warn(text: str) -> None:
    """Print to standard error, so that standard output has only the container's output."""
    click.echo(in_lines(text), err=True)


def has_ended(task: Json) -> bool:
    """Whether the task's state is final."""
    return task["Status"]["State"] in _ENDED_STATES


def get_container_id(task: Json) -> str:
    """Return the id of the task's container, which is empty until its process has started."""
    return str(task["Status"].get("ContainerStatus", {}).get("ContainerID", ""))


def is_running(task: Json) -> bool:
    """Whether the task has a process, healthy or not."""
    return bool(get_container_id(task)) and not has_ended(task)


class Target:
    """The project in the current directory, or the one that `-f` or `-p` names, with its swarm."""

    def __init__(self, session: Session, *, needs_files: bool = False) -> None:
        flags = session.project_flags
        project_request = Asked.from_flags(flags)
        self.project = find(project_request, os.environ, warn, needs_files=needs_files)
        session.follow_pin(self.project.pin)
        self.client = session.client
        self.profiles: Sequence[str] = flags.get("profile", ())
        # If only a name was given, the files in this directory may belong to another project.
        self._has_files = bool(
            self.project.texts and (project_request.files or not project_request.name)
        )

    @cached_property
    def services(self) -> dict[str, Json]:
        """The project's deployed services by full name, including the one-off ones."""
        project_filter = filters({"label": [f"{NAMESPACE_LABEL}={self.project.name}"]})
        return {
            service["Spec"]["Name"]: service
            for service in self.client.list("/services", project_filter)
        }

    def load(self, names: Sequence[str] = ()) -> compose.Loaded | None:
        """Load the project's files, or return None if they are not on this machine."""
        return self.project.load(self.profiles, names)[0] if self._has_files else None

    def shorten(self, service: Json) -> str:
        """Return the service's name without the project's prefix."""
        return str(service["Spec"]["Name"]).removeprefix(f"{self.project.name}_")

    def find(self, name: str) -> Json | None:
        """Return the deployed service with this short name, if there is one."""
        return self.services.get(name_in(self.project.name, name))

    def find_replica(self, container_name: str) -> tuple[str, int] | None:
        """Return the short name and index of the replica that Compose would give this name."""
        match = re.fullmatch(
            rf"{re.escape(self.project.name)}-(.+)-([1-9][0-9]{{0,8}})", container_name
        )
        if match and self.find(match[1]):
            return match[1], int(match[2])
        loaded = self.load()
        if loaded:
            for name, service in loaded.written["services"].items():
                if service.get("container_name") == container_name:
                    return name, 0
        return None

    def select(self, names: Sequence[str]) -> list[Json]:
        """Return the named services that are deployed, or without names all but the one-off ones.

        Raises InvalidArgumentError for a name that neither the swarm nor the files have.
        """
        regular = [
            service
            for _, service in sorted(self.services.items())
            if ONE_OFF_OF_LABEL not in service["Spec"]["Labels"]
        ]
        for name in names:
            if self.find(name):
                continue
            loaded = self.load()
            declared_names = {*loaded.model["services"], *loaded.left_out} if loaded else set()
            if name not in declared_names:
                all_names = (
                    ", ".join(sorted({*declared_names, *map(self.shorten, regular)})) or "none"
                )
                raise InvalidArgumentError(
                    f"no such service: {name}. The project {self.project.name} has {all_names}"
                )
        if not names:
            return regular
        return [service for name in dict.fromkeys(names) if (service := self.find(name))]

    def list_tasks(self, services: Sequence[Json]) -> list[Json]:
        """Return the tasks of these services, including the ended ones."""
        ids = [service["ID"] for service in services]
        return self.client.list("/tasks", filters({"service": ids})) if ids else []

    def find_running_task(self, name: str, index: int) -> Json:
        """Return the running task of replica number `index`, or of the first replica if `index` is 0.

        Raises SwarmError.
        """
        tasks = sorted(
            filter(is_running, self.list_tasks(self.select([name]))),
            key=lambda task: (task.get("Slot", 0), task["NodeID"]),
        )
        current_tasks = (task for task in tasks if task["DesiredState"] in ("running", "complete"))
        for position, task in enumerate(current_tasks, 1):
            replica_number = task.get("Slot") or position  # a global service has no slots
            if index in (0, replica_number):
                return task
        which = f" container #{index}" if index else ""
        raise PreconditionError(f'service "{name}" is not running{which}: see `swarmd ps --all`')


def find_target(session: Session) -> Target | None:
    """Return the current project, or None, for a command that also works without one.

    If the project is pinned to a swarm, the session switches to that swarm.
    """
    try:
        return Target(session)
    except (SwarmError, OSError) as error:
        _check_unpinned(error)
        return None


def _check_unpinned(error: Exception) -> None:
    """Re-raise a failed project lookup if the project may be pinned to a swarm.

    Going on without the project could send the command to the wrong swarm.
    """
    if isinstance(error, PinError) or may_be_pinned(os.environ):
        raise error


def find_task(
    session: Session, name: str, index: int = 0, *, accepts_stopped: bool = False
) -> Json | None:
    """Return a running task of the project's service `name`, or None to let the daemon resolve it.

    If the project is deployed, its services take precedence over containers of the same name.  With
    `accepts_stopped` there is one exception: the project's own Compose container, which a take-over
    has stopped, is still found by its name.
    """
    if session.project_flags:
        named_target = Target(session)
        replica = None if named_target.find(name) else named_target.find_replica(name)
        return named_target.find_running_task(*(replica or (name, index)))
    if (target := _find_deployed_target(session, name)) is None:
        return None
    is_service = bool(target.find(name)) or name in _list_declared(target)
    if is_service:
        replica = (name, index)
    elif index:
        replica = None
    else:
        replica = _find_replica(target, name)
    if replica is None:
        return None
    if container := _find_container(session, name):
        is_stopped = not container["State"]["Running"]
        owner = (container["Config"].get("Labels") or {}).get(COMPOSE_PROJECT_LABEL)
        if accepts_stopped and is_stopped and owner == target.project.name and not is_service:
            warn(f"{name} is the stopped container of Compose. For the service, write {replica[0]}")
            return None
        if not is_stopped:
            warn(
                f"{name} means the service {name_in(target.project.name, replica[0])}. For the "
                f"container named {name}, write its id {container['Id'][:12]}"
            )
    return target.find_running_task(*replica)


def _find_deployed_target(session: Session, name: str) -> Target | None:
    """Return the current project if it is deployed, or else None.

    Most errors are raised only if `name` may be one of its services, so that containers can be
    reached without a manager.
    """
    try:
        target = Target(session)
    except (SwarmError, OSError) as error:
        _check_unpinned(error)
        if not isinstance(error, NoProjectError) and _may_be_short_name(session, name):
            raise
        return None
    try:
        return target if target.services else None
    except (SwarmError, OSError) as error:
        is_worker = isinstance(error, SwarmError) and error.code is ErrorCode.NOT_MANAGER
        if not is_worker and name in _list_declared(target):
            raise
        return None


def _may_be_short_name(session: Session, name: str) -> bool:
    """Whether any stack has a service with this short name.  Used if the files cannot be read."""
    try:
        services = session.client.list("/services")
    except SwarmError, OSError:
        return False
    return any(service["Spec"]["Name"].endswith(name_in("", name)) for service in services)


def _list_declared(target: Target) -> set[str]:
    """Return the services in the project's files, or an empty set if those cannot be loaded."""
    try:
        loaded = target.load()
    except SwarmError, OSError:
        return set()
    return {*loaded.model["services"], *loaded.left_out} if loaded else set()


def _find_replica(target: Target, container_name: str) -> tuple[str, int] | None:
    try:
        return target.find_replica(container_name)
    except SwarmError, OSError:  # Broken Compose files must not block access to a container.
        return None


def _find_container(session: Session, name: str) -> Json | None:
    """Find the container with exactly this name.  The engine would also take `db` as an id prefix."""
    container = session.client.find(path("containers", name, "json"))
    return container if container and container["Name"] == f"/{name}" else None


def fetch_container_name(session: Session, task: Json) -> str:
    """Return the name of a task's container.

    The name is safer than the container's id.  The id comes from the task's node, and a compromised
    node could report the id of a container on another node.
    """
    name = session.client.get(path("services", task["ServiceID"]))["Spec"]["Name"]
    return f"{name}.{task.get('Slot') or task['NodeID']}.{task['ID']}"


def qualify_slot(session: Session, slot: str) -> str:
    """Return the full name for the project's `db` or `db.1`, and any other name unchanged.

    Raises InvalidArgumentError if the short name is also the full name of another service.
    Otherwise a command that we advised for the other service would act on the project's data.
    """
    name = slot.partition(".")[0]
    target = _find_deployed_target(session, name)
    if target is None or not target.find(name):
        return slot
    qualified = name_in(target.project.name, name) + slot.removeprefix(name)
    others = session.client.list("/services", filters({"name": [name]}))
    if not session.project_flags and any(service["Spec"]["Name"] == name for service in others):
        raise InvalidArgumentError(
            f"{name} is a service of the project here, and also the full name of another: write "
            f"{qualified} for the project's. For the other, run the command in another folder"
        )
    return qualified
