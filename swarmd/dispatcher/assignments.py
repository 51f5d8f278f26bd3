"""Computes the tasks that a node must have, and what changed since they were last sent.

A task is among its node's assignments from the state ASSIGNED until it is deleted from the store.
Only then does the node remove the task's container.  A status that an agent reported is not sent
back to it.
"""

from collections.abc import Callable, Iterable, Sequence

import msgspec

from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.swarm_logins import login_of
from swarmd.lib.redact import redacted
from swarmd.model.assignment import Assignments
from swarmd.model.ids import NodeID, ServiceID, TaskID, Version
from swarmd.model.login import Login
from swarmd.model.names import registry_of
from swarmd.model.service import StoredSpec
from swarmd.model.task import Task, TaskState
from swarmd.store.view import View


class _SentState(msgspec.Struct, frozen=True, gc=False):
    """The fields of a task whose change must be sent to its agent."""

    desired_state: TaskState
    spec_version: Version


class _Credentials(msgspec.Struct, frozen=True, gc=False):
    """A service's registry credentials."""

    auth: str = ""
    registry: str = ""

    def __repr__(self) -> str:
        return redacted(self, "auth")


#: Builds the value of X-Registry-Auth from the swarm's login and a service's own.
Header = Callable[[Login | None, str], str]


class AssignmentFeed:
    """Builds the assignment messages of one session from views of the store.  It does no I/O."""

    def __init__(self, node_id: NodeID, term: int, header: Header = lambda _, own: own) -> None:
        self._build_header = header
        self._node_id = node_id
        self._term = term
        self._sequence = 0
        #: the tasks as they were last sent to the agent
        self._sent_state: dict[TaskID, _SentState] = {}
        #: the specs sent, each with its image's digest or id, which may become known later
        self._sent_images: dict[tuple[ServiceID, Version], str] = {}
        self._credentials: dict[ServiceID, _Credentials] = {}

    def next(self, view: View) -> Assignments | None:
        """Return the next message, or None if nothing changed.

        The first message holds the complete set, and later ones hold only the changes.
        """
        tasks = {
            task.id: task for task in view.tasks_on(self._node_id).values() if is_assigned(task)
        }
        changed = [
            task for task in tasks.values() if self._sent_state.get(task.id) != _sent_state(task)
        ]
        removed = tuple(task_id for task_id in self._sent_state if task_id not in tasks)
        credentials = self._collect_new_credentials(view, tasks.values())
        is_complete = self._sequence == 0
        if not (is_complete or changed or removed or credentials):
            return None
        self._sequence += 1
        self._sent_state = {task_id: _sent_state(task) for task_id, task in tasks.items()}
        specs = self._collect_new_specs(view, changed)
        versions_in_use = {(task.service_id, task.spec_version) for task in tasks.values()}
        self._sent_images = {
            key: image for key, image in self._sent_images.items() if key in versions_in_use
        }
        return Assignments(
            term=self._term,
            sequence=self._sequence,
            is_complete=is_complete,
            tasks=tuple(changed),
            specs=tuple(specs),
            removed=removed,
            registry_auth={service_id: login.auth for service_id, login in credentials.items()},
            registries={service_id: login.registry for service_id, login in credentials.items()},
        )

    def _collect_new_specs(self, view: View, tasks: Iterable[Task]) -> list[StoredSpec]:
        """Return the tasks' specs that the agent lacks, and record them as sent."""
        new = []
        for task in tasks:
            key = (task.service_id, task.spec_version)
            stored = view.stored_spec(*key)
            if stored is None:
                continue
            image = stored.digest or stored.local_images.get(self._node_id, stored.shared_image)
            if self._sent_images.get(key) != image:
                self._sent_images[key] = image
                new.append(stored)
        return new

    def _collect_new_credentials(
        self, view: View, tasks: Iterable[Task]
    ) -> dict[ServiceID, _Credentials]:
        """Return the changed credentials.  A node has them only while it may have to pull.

        Empty credentials make the agent forget those that it has.
        """
        starting: dict[ServiceID, list[Task]] = {}
        for task in tasks:
            if task.is_active and not task.is_running:
                starting.setdefault(task.service_id, []).append(task)
        chosen = {
            service_id: _credentials(view, group, self._build_header)
            for service_id, group in starting.items()
        }
        non_empty = {service_id: login for service_id, login in chosen.items() if login.auth}
        previous = self._credentials
        self._credentials = non_empty
        # A service that no longer needs its credentials gets empty ones.
        current = dict.fromkeys(previous, _Credentials()) | non_empty
        return {
            service_id: login
            for service_id, login in current.items()
            if previous.get(service_id) != login
        }


def _credentials(view: View, tasks: Sequence[Task], header: Header) -> _Credentials:
    """Choose the registry credentials for one service's tasks that start on one node."""
    service = view.service(tasks[0].service_id)
    if service is None or not (service.registry_auth or service.other_logins or view.logins()):
        return _Credentials()
    # If two versions with different registries start here at once, the newer one wins.
    newest_image = view.spec_of(max(tasks, key=lambda task: task.spec_version)).image
    registry = registry_of(newest_image)
    login = login_of(view, newest_image)
    # The node uses the login for every image of that registry, but a login may cover one path only.
    images = {view.spec_of(task).image for task in tasks}
    if any(registry_of(image) == registry and login_of(view, image) is None for image in images):
        login = None
    return _Credentials(header(login, login_for(view, service, registry)), registry)


def is_assigned(task: Task) -> bool:
    """Return whether the task has been assigned to a node's agent."""
    return task.state.rank >= TaskState.ASSIGNED.rank


def _sent_state(task: Task) -> _SentState:
    return _SentState(task.desired_state, task.spec_version)
