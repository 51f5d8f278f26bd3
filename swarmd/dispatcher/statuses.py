"""Filters an agent's reports of statuses and images down to the new ones.

These reports are ignored: those about deleted tasks, states that go backwards (a stale report),
duplicates, and a final state other than the stored one (an agent that lost its records has to
guess).  A report about another node's task is refused.

Texts are truncated, since every manager stores them while the task is in the history.  Numbers that
Docker's clients cannot decode are dropped, because the clients would refuse the whole list of
tasks.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice

import msgspec

from swarmd.dispatcher.control.versions import last_good
from swarmd.errors import NotPermittedError
from swarmd.lib.golang import int64_or_zero
from swarmd.model.assignment import FoundImage, StatusUpdate
from swarmd.model.features import (
    LEVEL_0_7,
)
from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.names import PROTOCOLS
from swarmd.model.networking.devices import engine_name
from swarmd.model.service import StoredSpec
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.volume_record import confirm
from swarmd.model.storage.written import select_valid
from swarmd.model.task import PortState, Task, TaskState, TaskStatus
from swarmd.store.entry import Change, PatchTask, PutSpec, level_of
from swarmd.store.view import View
from swarmd.store.volume_records import store_record

#: Maximum length of an error or message; the engine's longest ones fit.
MOST_TEXT_CHARS = 4096
#: The most nodes whose local image id a version records.  Each of them rewrites the spec.
MOST_LOCAL_IMAGES = 32
#: The length of a container id.
_MAX_ID_CHARS = 64
#: How many of the engine's warnings a status keeps.
_MAX_WARNINGS = 16
#: How long each warning may be.
_MAX_WARNING_CHARS = 300
_STARTED = (TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE)
_PORTS = range(1 << 16)
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
#: A cluster network or one of its segments, in an engine's error.
_NETWORK = re.compile(rf"(?<=network ){engine_name(NetworkID('([a-z0-9]+)'))}(?:\.\d+)?")


def accepted(view: View, node_id: NodeID, updates: Iterable[StatusUpdate]) -> Iterator[Change]:
    """Yield the changes for a node's new status reports.  Raises NotPermittedError."""
    for update in updates:
        task = view.task(update.task_id)
        if task is None:
            continue
        if task.node_id != node_id:
            raise NotPermittedError(f"task {task.id} is not assigned to node {node_id}")
        status = _sanitize_status(_with_network_names(view, update.status), level_of(view.cluster))
        status = task.stopped_as(status)
        if status.port_state is PortState.CLOSED and _must_answer(view, task):
            status = msgspec.structs.replace(status, is_unready=True)
        if status.host_ports:
            status = _with_valid_ports(status, view.spec_of(task))
        # An interruption says nothing of how the task really ended.  So a report of one never
        # overwrites a final status, and a stored one is never overwritten.
        is_guess = status.is_interrupted or task.status.is_interrupted
        if task.is_terminal and (status.state is not task.state or is_guess):
            continue
        if status.state.rank >= task.state.rank and status != task.status:
            yield PatchTask(id=task.id, status=status)
            if status.container and status.state in _STARTED:
                yield from _confirm_stamps(view, task)


def _confirm_stamps(view: View, task: Task) -> Iterator[Change]:
    """Yield the changes which record that the task's new volumes now have their stamps.

    A *stamp* is a file that tells which copy of a volume this is.  The node writes a new volume's
    stamp when it starts the task.
    """
    for expected in task.copies:
        if record := view.volumes().get(expected.stamp.id):
            yield from store_record(view, confirm(record, expected.stamp))


def _must_answer(view: View, task: Task) -> bool:
    """Return whether the task counts as unready while its port is closed.

    That is the case if its version has not been seen to work yet, and the last version that worked
    had an open port.
    """
    service = view.service(task.service_id)
    good_version = last_good(view, service) if service else None
    if good_version is None or not good_version.has_answered:
        return False
    return view.specs_of(task.service_id)[task.spec_version].is_untried


def first_images(view: View, node_id: NodeID, images: Iterable[FoundImage]) -> Iterator[Change]:
    """Yield the changes that pin the images which a node reports.

    The first digest reported applies to all nodes.  An image without a digest is pinned by its id,
    for this node only.
    """
    if not images:
        return
    assigned = {(task.service_id, task.spec_version) for task in view.tasks_on(node_id).values()}
    images_by_version = {(image.service_id, image.version): image for image in images}
    for image in images_by_version.values():
        stored = view.stored_spec(image.service_id, image.version)
        is_assigned = (image.service_id, image.version) in assigned
        if stored is None or stored.digest or not is_assigned:
            continue
        if _DIGEST.fullmatch(image.digest):
            pinned = msgspec.structs.replace(stored, digest=image.digest)
            yield PutSpec(record=msgspec.structs.replace(pinned, shared_image="", image_nodes=None))
        elif _DIGEST.fullmatch(image.image_id) and _can_pin_local_image(stored, node_id):
            ids = {**stored.local_images, node_id: image.image_id}
            yield PutSpec(record=msgspec.structs.replace(stored, local_images=ids))


def _can_pin_local_image(stored: StoredSpec, node_id: NodeID) -> bool:
    return len(stored.local_images) < MOST_LOCAL_IMAGES and node_id not in stored.local_images


def _with_network_names(view: View, status: TaskStatus) -> TaskStatus:
    """Replace the engine's names of networks in the error with the user's."""

    def network_name(match: re.Match[str]) -> str:
        network = view.network(NetworkID(match[1]))
        return network.spec.name if network else match[0]

    if not status.err:
        return status
    return msgspec.structs.replace(
        status, err=_NETWORK.sub(network_name, status.err[:MOST_TEXT_CHARS])
    )


def _with_valid_ports(status: TaskStatus, spec: ServiceSpec) -> TaskStatus:
    """Keep only valid ports, and at most one of each address family for each port of the spec."""
    valid = (
        port
        for port in status.host_ports
        if port.protocol in PROTOCOLS
        and port.target_port in _PORTS
        and port.published_port in _PORTS
    )
    return msgspec.structs.replace(status, host_ports=tuple(islice(valid, 2 * len(spec.ports))))


def _sanitize_status(status: TaskStatus, level: int) -> TaskStatus:
    """Truncate texts, and drop invalid numbers and the fields that the feature level lacks."""
    container = status.container
    if container is not None:
        container = msgspec.structs.replace(
            container,
            container_id=container.container_id[:_MAX_ID_CHARS],
            pid=int64_or_zero(container.pid),
            exit_code=int64_or_zero(container.exit_code),
            health_output=container.health_output[:MOST_TEXT_CHARS],
        )
    has_failed = status.state is TaskState.FAILED
    is_running = status.state is TaskState.RUNNING
    return msgspec.structs.replace(
        status,
        warnings=tuple(warning[:_MAX_WARNING_CHARS] for warning in status.warnings[:_MAX_WARNINGS]),
        written=select_valid(status.written) if level >= LEVEL_0_7 else (),
        err=status.err[:MOST_TEXT_CHARS],
        message=status.message[:MOST_TEXT_CHARS],
        container=container,
        ran_for=max(0, int64_or_zero(status.ran_for)),
        is_interrupted=status.is_interrupted and has_failed,
        is_unready=status.is_unready and is_running,
        port_state=status.port_state if is_running else None,
    )
