"""Finds the node on which each slot of a swarm runs, and the volumes that it uses.  Pure.

A slot is one replica of a service, such as `db.1`, whichever task currently fills it.  A standalone
container is one that is not a task.  Docker's swarm and swarmd answer with the same JSON, so this
module serves both the move to swarmd and the move back.
"""

import itertools
import json
import math
import posixpath
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from swarmd.cli.commands.front import holders
from swarmd.cli.commands.swarm_mode._record import NamedVolume, Placement, Shutdown
from swarmd.client.http import Json
from swarmd.defaults import STOP_GRACE
from swarmd.importing.listed import find_anonymous_volumes
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import SECOND
from swarmd.model.storage.path_names import name_anonymous_volume
from swarmd.model.storage.volumes import REPLICA_SUFFIX, UNNAMED, expand_slot
from swarmd.model.storage.writers import (
    SIDECAR_LABEL,
    find_shared_source,
    is_system_path,
    is_within,
)
from swarmd.wire.times import parse_rfc3339

#: A swarm's objects as the API lists them, by kind: "nodes", "services", "tasks" and so on.
Lists = Mapping[str, Sequence[Json]]

_FINAL_DESIRED_STATES = ("shutdown", "remove", "orphaned")
_ENDED = ("complete", "failed", "rejected")


@dataclass(frozen=True)
class Inventory:
    """The containers, volumes and related facts of one engine's host."""

    #: The listed containers.  A running one outside the swarm also has its full `HostConfig`.
    containers: Sequence[Json] = ()
    #: The volumes by name.
    volumes: Mapping[str, Json] = field(default_factory=dict)
    #: The mount points of network file systems, such as NFS.
    shared_folders: Sequence[str] = ()
    #: The active units that systemd stops with the engine, and does not start with it.
    dependent_units: Sequence[str] = ()

    def is_local(self, name: str) -> bool:
        """Whether a volume of this name has its files in the engine's own folder."""
        volume = self.volumes.get(name, {})
        return volume.get("Driver") == "local" and not volume.get("Options")

    def list_local_data(self, container: Json) -> list[str]:
        """Return the volumes and paths that a container writes to, and that other hosts do not see."""
        sources = (
            mount.get("Name") or posixpath.normpath(mount["Source"])
            for mount in container.get("Mounts") or ()
            if mount["RW"] and mount["Type"] in ("volume", "bind")
        )
        return list(filter(self._is_local_data, sources))

    def _is_local_data(self, source: str) -> bool:
        if self.is_local(source):
            return True
        options = self.volumes.get(source, {}).get("Options") or {}
        is_bound = not {"bind", "rbind"}.isdisjoint(options.get("o", "").split(","))
        path = options.get("device", "") if is_bound else source
        is_shared = any(is_within(path, folder) for folder in self.shared_folders)
        return path.startswith("/") and not (is_shared or is_system_path(path))

    def list_other_writers(self, sources: Sequence[str]) -> list[str]:
        """Return the names of the standalone containers that write to any of these volumes or paths.

        A sticky task, which is pinned to its data, would not start while such a container runs.
        """
        return [
            get_name(container)
            for container in list_standalone(self)
            if (container.get("Labels") or {}).get(SIDECAR_LABEL) != "yes"
            if find_shared_source(sources, self.list_local_data(container))
        ]


@dataclass(frozen=True)
class Slot:
    """A slot, as its last task has left it."""

    #: The slot's number after the move: from 1 on without gaps, or 0 for a global service.
    number: int
    #: The number that its tasks had before the move.
    former_number: int
    #: Its node.  This is empty if no task has run, or if the last one's container is gone.
    node_id: str = ""
    has_run: bool = False
    is_running: bool = False
    #: The last task's final state, such as "complete", if the task will not be restarted, or else
    #: "".
    end: str = ""
    image_id: str = ""
    #: The local anonymous volumes that it writes to, by their path in the container.
    anonymous_volumes: Mapping[str, str] = field(default_factory=dict)
    #: The paths of the anonymous volumes that have a driver or options, and so cannot be renamed.
    lost_paths: Sequence[str] = ()
    #: Whether it writes to a volume or a directory that only its node has.
    has_local_data: bool = False
    #: The standalone containers that write to the same data.
    other_writers: Sequence[str] = ()


@dataclass(frozen=True)
class PlacedService:
    """A service with its slots."""

    service: Json
    slots: Sequence[Slot]
    #: The mounts that replace its anonymous volumes.
    named_mounts: Sequence[Json]

    @property
    def spec(self) -> Json:
        """The service's spec."""
        spec: Json = self.service["Spec"]
        return spec

    @property
    def name(self) -> str:
        """The service's name."""
        return str(self.spec["Name"])

    @property
    def labels(self) -> Mapping[str, str]:
        """The service's labels."""
        return self.spec.get("Labels") or {}

    @property
    def replicas(self) -> int | None:
        """The number of replicas, or None unless it is a replicated service."""
        mode = self.spec["Mode"].get("Replicated")
        return None if mode is None else int(mode.get("Replicas", 1))

    @property
    def mounts(self) -> list[Json]:
        """Its mounts, after the anonymous volumes have got their names."""
        paths = {mount["Target"] for mount in self.named_mounts}
        declared_mounts = get_container_spec(self.spec).get("Mounts") or ()
        kept_mounts = (
            mount for mount in declared_mounts if posixpath.normpath(mount["Target"]) not in paths
        )
        return [*kept_mounts, *self.named_mounts]

    @property
    def formerly_anonymous_mounts(self) -> list[Json]:
        """The mounts of anonymous volumes that this move or an earlier move has given a name.

        The service's stack file may lack these mounts.
        """
        prefix = f"{self.labels.get(NAMESPACE_LABEL, self.name)}_{UNNAMED}"
        return [mount for mount in self.mounts if mount.get("Source", "").startswith(prefix)]

    @property
    def has_data(self) -> bool:
        """Whether it may write to a volume, or to a directory of its host."""
        return any(_holds_data(mount) and not mount.get("ReadOnly") for mount in self.mounts)

    @property
    def has_numbered_gaps(self) -> bool:
        """Whether the spec uses `.Task.Slot`, and the move would renumber slots to close gaps."""
        has_gaps = any(slot.number != slot.former_number for slot in self.slots)
        return has_gaps and ".Task.Slot" in json.dumps(self.spec["TaskTemplate"])

    def count_running(self) -> int:
        """Return how many of its tasks run."""
        return sum(slot.is_running for slot in self.slots)


def get_container_spec(spec: Json) -> Json:
    """Return the container spec of a service's spec, which is empty for a plugin."""
    return spec["TaskTemplate"].get("ContainerSpec") or {}


def is_job(spec: Json) -> bool:
    """Whether a service's spec is that of a job."""
    return bool({"ReplicatedJob", "GlobalJob"} & spec["Mode"].keys())


def is_always_restarted(spec: Json) -> bool:
    """Whether Docker replaces each task of the service, however it has ended."""
    policy = spec["TaskTemplate"].get("RestartPolicy") or {}
    is_unlimited = policy.get("Condition", "any") == "any" and not policy.get("MaxAttempts")
    return is_unlimited and not is_job(spec)


def _holds_data(mount: Json) -> bool:
    if mount.get("Type") == "bind":
        return not is_system_path(posixpath.normpath(mount["Source"]))
    return mount.get("Type") == "volume" and bool(mount.get("Source"))


def place_services(lists: Lists, inventories: Mapping[str, Inventory]) -> list[PlacedService]:
    """Return the services sorted by name, each with its slots.  `inventories` are by node id."""
    containers = {
        (node_id, _get_task_id(container)): container
        for node_id, inventory in inventories.items()
        for container in inventory.containers
    }
    tasks = defaultdict(list)
    for task in sorted(lists["tasks"], key=lambda task: parse_rfc3339(task["CreatedAt"]) or 0):
        container = containers.get((task.get("NodeID", ""), task["ID"]))
        tasks[task.get("ServiceID")].append({**task, "Container": container})
    taken_volume_names = {name for inventory in inventories.values() for name in inventory.volumes}
    placed = []
    for service in sorted(lists["services"], key=lambda service: service["Spec"]["Name"]):
        slots = list(_find_slots(service, tasks[service["ID"]], inventories))
        mounts = list(_name_volumes(service["Spec"], slots, taken_volume_names))
        placed.append(PlacedService(service, slots, mounts))
    return placed


def _find_slots(
    service: Json, tasks: Sequence[Json], inventories: Mapping[str, Inventory]
) -> Iterator[Slot]:
    """Yield the service's slots.  `tasks` must be sorted oldest first."""
    mode = service["Spec"]["Mode"]
    is_global = bool({"Global", "GlobalJob"} & mode.keys())
    iteration = service.get("JobStatus", {}).get("JobIteration", {}).get("Index", 0)
    histories: dict[int | str, list[Json]] = defaultdict(list)
    for task in tasks:
        is_current = task.get("JobIteration", {}).get("Index", 0) == iteration
        if is_current and task["DesiredState"] != "remove":
            node_or_slot = task.get("NodeID", "") if is_global else task.get("Slot", 0)
            histories[node_or_slot].append(task)
    if is_global:
        for node_id in filter(histories.__contains__, inventories):
            yield _describe_slot(service["Spec"], 0, 0, histories[node_id], inventories)
    elif "ReplicatedJob" in mode:
        for key, history in histories.items():
            number = int(key) + 1  # Docker counts the slots of a job from 0
            yield _describe_slot(service["Spec"], number, number, history, inventories)
    else:
        # After a scale-down, the history of a surplus slot may still be there.  So the slots with
        # a wanted task are ranked first, and only as many slots count as the service has replicas.
        ranked_numbers = sorted(
            histories, key=lambda key: (not any(map(_is_wanted, histories[key])), key)
        )
        filled_numbers = sorted(
            map(int, ranked_numbers[: mode.get("Replicated", {}).get("Replicas", 1)])
        )
        for number, former_number in enumerate(filled_numbers, 1):
            yield _describe_slot(
                service["Spec"], number, former_number, histories[former_number], inventories
            )


def _is_wanted(task: Json) -> bool:
    return task["DesiredState"] not in _FINAL_DESIRED_STATES


def _describe_slot(
    spec: Json,
    number: int,
    former_number: int,
    history: Sequence[Json],
    inventories: Mapping[str, Inventory],
) -> Slot:
    running_tasks = [
        task for task in history if _is_wanted(task) and task["Status"]["State"] == "running"
    ]
    started_tasks = running_tasks or list(filter(_may_have_run, history))
    final_state = _find_final_state(spec, history)
    if not (running_tasks or (started_tasks and started_tasks[-1]["Container"])):
        node_id = history[-1].get("NodeID", "") if final_state else ""
        node_id = node_id if node_id in inventories else ""
        return Slot(number, former_number, node_id, has_run=bool(started_tasks), end=final_state)
    task = started_tasks[-1]
    container = task["Container"] or {}
    inventory = inventories.get(task["NodeID"], Inventory())
    anonymous_volumes_by_path = find_anonymous_volumes(spec, task, container)
    local_data = [name for name in inventory.list_local_data(container) if task["ID"] not in name]
    return Slot(
        number=number,
        former_number=former_number,
        node_id=task["NodeID"],
        has_run=True,
        is_running=bool(running_tasks),
        end=final_state,
        image_id=container.get("ImageID", ""),
        anonymous_volumes={
            path: name
            for path, name in anonymous_volumes_by_path.items()
            if inventory.is_local(name)
        },
        lost_paths=[
            path for path, name in anonymous_volumes_by_path.items() if not inventory.is_local(name)
        ],
        has_local_data=bool(local_data),
        other_writers=inventory.list_other_writers(local_data),
    )


def _may_have_run(task: Json) -> bool:
    if task["Container"]:
        return bool(task["Container"]["State"] != "created")
    container_id = task["Status"].get("ContainerStatus", {}).get("ContainerID")
    return bool(container_id) and task["Status"]["State"] in ("complete", "failed", "shutdown")


def _find_final_state(spec: Json, history: Sequence[Json]) -> str:
    states = [task["Status"]["State"] for task in history]
    if is_job(spec) and "complete" in states:
        return "complete"
    stays_ended = not (is_always_restarted(spec) or any(map(_is_wanted, history)))
    return states[-1] if stays_ended and states[-1] in _ENDED else ""


def _name_volumes(spec: Json, slots: Sequence[Slot], taken: set[str]) -> Iterator[Json]:
    """Yield a mount for each path with an anonymous volume, under a name that no host has.

    The names are those of `swarmd up` and `swarmd protect`.  They are added to `taken`.
    """
    if is_job(spec):
        return
    stack = (spec.get("Labels") or {}).get(NAMESPACE_LABEL)
    short_name = spec["Name"].removeprefix(f"{stack}_")
    suffix = REPLICA_SUFFIX if "Replicated" in spec["Mode"] else ""
    mounts = get_container_spec(spec).get("Mounts") or ()
    mounts_by_path = {posixpath.normpath(mount["Target"]): mount for mount in mounts}
    for path in sorted({path for slot in slots if not slot.end for path in slot.anonymous_volumes}):
        base = f"{stack or spec['Name']}_{name_anonymous_volume(short_name, path)}"
        for count in itertools.count(1):
            source = base + (f"-{count}" if count > 1 else "") + suffix
            names = {expand_slot(source, slot.number) for slot in slots}
            if taken.isdisjoint(names):
                break
        taken |= names
        mount = {**mounts_by_path.get(path, {}), "Type": "volume", "Source": source, "Target": path}
        if stack:
            options = mount.get("VolumeOptions", {})
            labels = {**options.get("Labels", {}), NAMESPACE_LABEL: stack}
            mount["VolumeOptions"] = {**options, "Labels": labels}
        yield mount


def plan_placement(placed: PlacedService, service_id: str) -> Placement | None:
    """Return how the service goes back to Docker's swarm, or None if Docker needs no help with it."""
    has_ended = bool(placed.slots) and all(slot.end for slot in placed.slots)
    if is_job(placed.spec) or has_ended:
        return None
    mounts_data = any(map(_holds_data, placed.mounts))
    if not mounts_data and is_always_restarted(placed.spec):
        return None
    node_ids = (slot.node_id for slot in placed.slots if slot.number)
    return Placement(
        service_id=service_id,
        replicas=placed.replicas,
        node_ids=tuple(node_ids),
        mounts=tuple(placed.mounts),
        has_local_data=any(slot.has_local_data for slot in placed.slots),
    )


def list_standalone(inventory: Inventory) -> list[Json]:
    """Return the running containers that are not tasks."""
    return [
        container
        for container in inventory.containers
        if container["State"] == "running" and not _get_task_id(container)
    ]


def _get_task_id(container: Json) -> str:
    """Return a container's task id, or "" for a standalone container.

    The label is not enough: an image that was committed from a task passes the label on.
    """
    task_id = str((container.get("Labels") or {}).get(TASK_ID_LABEL, ""))
    return task_id if get_name(container).endswith(f".{task_id}") else ""


def get_name(container: Json) -> str:
    """Return a listed container's own name.  Its other names are those of links."""
    return str(min(container["Names"], key=len)).removeprefix("/")


def plan_shutdown(
    node_id: str, inventory: Inventory, services: Sequence[PlacedService], lists: Lists
) -> Shutdown:
    """Plan what a node does with its volumes and containers when its engine restarts."""
    named_volumes = [
        NamedVolume(
            anonymous_name=slot.anonymous_volumes[mount["Target"]],
            name=expand_slot(mount["Source"], slot.number),
            stack=placed.labels.get(NAMESPACE_LABEL, ""),
        )
        for placed in services
        for slot in placed.slots
        for mount in placed.named_mounts
        if slot.node_id == node_id and mount["Target"] in slot.anonymous_volumes
    ]
    container_specs = {
        task["ID"]: task["Spec"].get("ContainerSpec") or {} for task in lists["tasks"]
    }
    local_networks = {
        network["Name"]
        for network in lists["networks"]
        if network["Scope"] == "swarm" and network["Driver"] != "overlay"
        if not is_predefined(network)
    }
    joined_networks: set[str] = set()
    grace_periods = {}
    for container in inventory.containers:
        task_id = _get_task_id(container)
        if task_id and container["State"] == "running":
            grace = container_specs.get(task_id, {}).get("StopGracePeriod", STOP_GRACE)
            grace_periods[container["Id"]] = math.ceil(grace / SECOND)
            joined_networks.update(_list_networks(container))
    standalone = list_standalone(inventory)
    return Shutdown(
        named_volumes=tuple(named_volumes),
        grace_periods=grace_periods,
        standalone=tuple(map(get_name, standalone)),
        socket_holders=tuple(holders(standalone)),
        dependent_units=tuple(inventory.dependent_units),
        has_local_networks=bool(joined_networks & local_networks),
    )


def _list_networks(container: Json) -> list[str]:
    return list((container.get("NetworkSettings") or {}).get("Networks") or ())


def list_overlay_users(inventory: Inventory, lists: Lists) -> list[str]:
    """Return the names of the standalone containers in a swarm network, including stopped ones."""
    names = {network["Name"] for network in lists["networks"] if not is_predefined(network)}
    names -= {network["Name"] for network in lists["networks"] if network["Scope"] != "swarm"}
    return [
        get_name(container)
        for container in inventory.containers
        if not _get_task_id(container)
        if not names.isdisjoint(_list_networks(container))
    ]


def is_predefined(network: Json) -> bool:
    """Whether the network is `host`, `bridge` or `none`, which each engine has by itself."""
    return network["Name"] in ("host", "bridge", "none")
