"""Finds where the services of a Docker swarm keep their data, and writes the steps about it.

Users paste the steps into a shell, so they have no quotes, and no backticks around commands.
"""

import posixpath
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from swarmd.importing.fields import Field
from swarmd.importing.listed import find_anonymous_volumes
from swarmd.importing.stack import inert
from swarmd.model.labels import TASK_ID_LABEL

_TAKE_OVER = "move the whole swarm instead, with swarmd node add --take-over USER@HOST..."
#: A task in such a state has written nothing.
_NOT_STARTED = ("new", "pending", "assigned", "accepted", "preparing", "ready", "rejected")


def _join(names: Iterable[str]) -> str:
    return inert(", ".join(sorted(names)))


def index_containers(containers: object) -> dict[str, Mapping[str, Any]]:
    """Return an engine's containers by the id of their task. Raises InvalidArgumentError."""
    by_task = {}
    for container in Field(containers, "the engine's response", "containers").each():
        for mount in container["Mounts"].each():
            for key in ("Destination", "Name"):
                if mount["Type"].text() == "volume" and not isinstance(mount[key].value, str):
                    raise mount[key].error("must be a string")
        if task_id := container["Labels"].pairs().get(TASK_ID_LABEL):
            by_task[task_id] = container.value
    return by_task


class ServiceData:
    """Where one service keeps its data, judging by its tasks and the local engine's containers."""

    def __init__(
        self,
        spec: Field,
        tasks: Sequence[Mapping[str, Any]],
        hostnames: Mapping[str, str],
        containers: Mapping[str, Mapping[str, Any]],
    ) -> None:
        placed = [Field(task, "a task") for task in tasks if task.get("NodeID") in hostnames]
        current = [task for task in placed if task["DesiredState"].text() == "running"]
        started = [task for task in placed if task["Status.State"].text() not in _NOT_STARTED]
        #: The hosts on which the service runs now.
        self.hosts = {hostnames[task["NodeID"].text()] for task in current}
        #: The hosts on which it has run before, but runs no longer.
        self.former_hosts = {hostnames[task["NodeID"].text()] for task in started} - self.hosts

        # The spec is read through a new `Field`, because reading a field of the original could make
        # the report count it as translated.
        spec = Field(spec.value, spec.origin)
        mounts = spec["TaskTemplate.ContainerSpec.Mounts"].each()
        targets = [posixpath.normpath(mount["Target"].required()) for mount in mounts]
        is_job = bool(spec["Mode.ReplicatedJob"] or spec["Mode.GlobalJob"])
        writers = [] if is_job else current
        visible_writers = [task for task in writers if task["ID"].text() in containers]
        volumes = [
            find_anonymous_volumes(spec.value, task.value, containers[task["ID"].text()])
            for task in visible_writers
        ]
        # If there are several tasks, each has its own volume.  Mounting one volume by name would
        # make them share it, so only a service with a single task can keep its volumes.
        is_single = not spec["Mode.Global"] and spec["Mode.Replicated.Replicas"].count(1) == 1
        can_keep_volumes = is_single and len(writers) == 1 and len(visible_writers) == 1
        #: The names of the anonymous volumes that the new stack can mount, by their mount paths.
        self.anonymous_volumes = volumes[0] if can_keep_volumes else {}
        declared = {
            target
            for target, mount in zip(targets, mounts, strict=True)
            if mount["Type"].text() == "volume" and not mount["Source"].text()
            if writers and not mount["ReadOnly"].flag()
        }
        #: The mount paths of the other anonymous volumes, whose data stays behind.
        self.lost_paths = declared.union(*volumes) - self.anonymous_volumes.keys()
        #: Whether none of its containers is on this engine. Its image may then have a VOLUME that
        #: the import cannot see.
        self.is_hidden = bool(writers and not visible_writers)

    def choose_host(self) -> str:
        """Return the host where the service runs, or else where it has run.

        The result is empty if there are several such hosts, or none.
        """
        hosts = self.hosts or self.former_hosts
        return min(hosts) if len(hosts) == 1 else ""

    def advise_on_hosts(self, name: str) -> list[str]:
        """Return the steps for a service with local volumes."""
        hosts = self.hosts or self.former_hosts
        if not hosts:
            step = (
                f"{name} has no task that shows which host has its volumes. Look for them with "
                f"docker volume ls on each host, and constrain {name} to that host before it starts."
            )
            return [step]
        steps = []
        if len(hosts) > 1:
            steps.append(f"Constrain {name} to the hosts of its volumes ({_join(hosts)}).")
        if self.hosts and self.former_hosts:
            steps.append(
                f"{name} has also run on {_join(self.former_hosts)}, so its volumes on "
                f"{_join(hosts)} may be empty or old. Check which host has the data, and constrain "
                f"{name} to that one."
            )
        return steps

    def advise_on_anonymous_volumes(self, name: str) -> list[str]:
        """Return the steps for the service's known anonymous volumes."""
        steps = []
        if self.anonymous_volumes:
            steps.append(
                f"{name} mounts the anonymous volumes of its present task at "
                f"{_join(self.anonymous_volumes)}. Do not remove {name} from the old swarm or prune "
                "volumes, which deletes them. If Docker replaces that task, import again."
            )
        if self.lost_paths:
            steps.append(
                f"{name} will start empty at {_join(self.lost_paths)}: its anonymous volumes on "
                f"{_join(self.hosts)} stay behind. If they hold data, copy it into a named volume, "
                f"or {_TAKE_OVER}"
            )
        return steps


def advise_on_hidden(names: Collection[str]) -> str:
    """Return the step for the services that have no container on this engine."""
    return (
        f"This engine shows no container of {_join(names)}. Data in a VOLUME of their images stays "
        "behind in anonymous volumes, unless the file mounts that path. Look for such volumes with "
        f"docker inspect on their hosts and mount them by name, or {_TAKE_OVER}"
    )


def advise_on_name(name: str) -> str:
    """Return the step for a service that belonged to no stack."""
    return (
        f"{name} gets the prefix of the stack that you deploy, and its old name still resolves. To "
        f"keep the name itself, {_TAKE_OVER}"
    )
