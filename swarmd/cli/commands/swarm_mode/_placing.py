"""Starts each slot (one replica) of Docker's swarm on the node with its data, in a hand-back.

Docker's API cannot assign a task to a node.  A service with one replica therefore gets a node
constraint until it runs.  A service with several replicas is scaled up in *rounds*: in each round
only one node is active, so the new slots must go there.  A task that fails meanwhile may *stray*,
that is, restart on another node, so these services are checked at the end.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.remote import run_on_each
from swarmd.cli.commands.swarm_mode._engines import connect_engine
from swarmd.cli.commands.swarm_mode._record import NOWHERE, Placement
from swarmd.cli.commands.swarm_mode._site import (
    Site,
    set_availability,
    wait,
)
from swarmd.cli.commands.swarm_mode._slots import is_always_restarted
from swarmd.client.http import ApiError, Json, path
from swarmd.client.polling import retry
from swarmd.errors import ErrorCode, UnavailableError

#: How long Docker gets to spread the tasks without data, before the rounds begin.  Tasks that are
#: still pending afterwards may all go to one node.
_SPREAD_TIMEOUT_S = 10.0
_PLACEMENT_TIMEOUT_S = 30.0
_LIVE_DESIRED_STATES = ("ready", "running")
#: The prefix of the constraint that pins a service to a node.  Docker ignores the case of the key,
#: so this unusual spelling tells our constraint apart from a user's `node.id==`.
_PIN_PREFIX = "Node.ID=="


def plan_rounds(
    placements: Collection[Placement], counts: Mapping[str, int]
) -> Iterator[tuple[str, dict[str, int]]]:
    """Yield the rounds of scaling: a node, and the replica counts to which services grow on it.

    An empty node id means any node.

    `counts` are the current replica counts.  An interrupted run may have left the last slot of each
    service pending, so that slot gets its round again.
    """
    # For each service, the slots that are still to be added, each as (slot number, node id).
    queues = {}
    for placement in placements:
        node_ids = list(placement.node_ids)
        node_ids += [""] * ((placement.replicas or 0) - len(node_ids))
        slots = list(enumerate(node_ids, 1))
        queues[placement.service_id] = slots[max(0, counts[placement.service_id] - 1) :]
    while next_slots := [queue[0] for queue in queues.values() if queue]:
        _, node_id = next_slots[0]
        replicas = {}
        for service_id, queue in queues.items():
            while queue and queue[0][1] == node_id:
                slot_number, _ = queue.pop(0)
                replicas[service_id] = slot_number
        yield node_id, replicas


def has_strayed(placement: Placement, tasks: Sequence[Json]) -> bool:
    """Whether Docker has assigned a slot to another node than the one with its data."""
    node_ids_by_slot = {
        slot: node_id for slot, node_id in enumerate(placement.node_ids, 1) if node_id
    }
    return placement.has_local_data and any(
        task["NodeID"] != node_ids_by_slot.get(task["Slot"], task["NodeID"])
        for task in tasks
        if task.get("ServiceID") == placement.service_id and task.get("NodeID")
    )


def _set_constraint(spec: Json, prefix: str, constraint: str = "") -> None:
    """Replace the constraints that begin with `prefix`."""
    placement = spec["TaskTemplate"].setdefault("Placement", {})
    others = [text for text in placement.get("Constraints") or () if not text.startswith(prefix)]
    placement["Constraints"] = [*others, constraint] if constraint else others


def _set_replicas(spec: Json, replicas: int) -> None:
    spec["Mode"] = {"Replicated": {"Replicas": replicas}}


class Placer:
    """Steers Docker's scheduler.  All methods can be repeated, and raise SwarmError."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._manager = connect_engine(site.record.managers[0].login)
        self._single_replica_placements = [
            placement for placement in site.record.placements if placement.replicas == 1
        ]
        self._multi_replica_placements = [
            placement for placement in site.record.placements if (placement.replicas or 0) > 1
        ]
        #: For each service's id, the reason why it lacks slots.
        self._problems: dict[str, str] = {}

    def activate(self, node_ids: Collection[str] | None = None) -> None:
        """Let only the nodes in `node_ids` take new tasks, and pause the other active nodes.

        With None, each node gets back the availability that it had before the move.
        """
        nodes = retry(lambda: self._manager.list("/nodes"))
        current_availabilities = {node["ID"]: node["Spec"]["Availability"] for node in nodes}
        changes = {}
        for node in self._site.record.nodes:
            availability = node.availability
            if node_ids is not None and node.id in node_ids:
                availability = "active"
            elif node_ids is not None and availability == "active":
                availability = "pause"
            if current_availabilities.get(node.id, availability) != availability:
                changes[node.id] = availability
        run_on_each(
            lambda node_id: set_availability(self._manager, node_id, changes[node_id]), changes
        )

    def hold(self) -> None:
        """Set the mounts of each service with a placement, and scale it to 0 if it is replicated."""

        def hold_service(placement: Placement) -> None:
            def change(spec: Json) -> None:
                template = spec["TaskTemplate"]
                template["ContainerSpec"]["Mounts"] = list(placement.mounts)
                if placement.replicas is not None:
                    _set_replicas(spec, 0)
                elif placement.is_held:
                    _set_constraint(spec, NOWHERE, NOWHERE)
                elif not is_always_restarted(spec):
                    template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1

            self._update(placement.service_id, change)

        placements = self._site.record.placements
        run_on_each(hold_service, placements)
        self._await_removal(
            [placement.service_id for placement in placements if placement.replicas is not None]
        )

    def start(self) -> None:
        """Add the slots, each on the node with its data."""
        for task in retry(self._list_live_tasks):
            has_several_replicas = any(
                placement.service_id == task.get("ServiceID")
                for placement in self._multi_replica_placements
            )
            if has_several_replicas and not task.get("NodeID"):
                # An interrupted run has left this slot pending.
                self._scale(task["ServiceID"], task["Slot"] - 1)
        wait(
            lambda: self._describe_pending(
                [placement.service_id for placement in self._multi_replica_placements]
            )
        )
        run_on_each(self._start_single, self._single_replica_placements)
        self._activate_all()
        try:
            wait(self._describe_unplaced, _SPREAD_TIMEOUT_S)
        except UnavailableError as error:
            remote.say(f"Going on, although {error}.")
        self._run_rounds(self._multi_replica_placements)

    def finish(self) -> list[str]:
        """Wait for the tasks, then restore the nodes and constraints.  Returns why services lack slots."""
        if strayed := self._stop_strayed():
            self._run_rounds(strayed)  # Try again: the services that they depend on now run.
            for placement in self._stop_strayed():
                self._problems[placement.service_id] = (
                    f"{self._read_name(placement.service_id)} has 0 replicas, because its tasks fail, "
                    "and Docker then starts them away from their data."
                )
        self.activate()
        tasks = retry(self._list_live_tasks)
        running_service_ids = {
            task.get("ServiceID") for task in tasks if task["Status"]["State"] == "running"
        }
        run_on_each(
            lambda single: self._unpin(single, is_running=single.service_id in running_service_ids),
            self._single_replica_placements,
        )
        # Make an empty update, so that the previous spec equals the current one.  Otherwise a
        # rollback would undo the mounts or the last change.
        service_ids = (placement.service_id for placement in self._site.record.placements)
        run_on_each(lambda service_id: self._update(service_id, lambda _spec: None), service_ids)
        return list(self._problems.values())

    def _activate_all(self) -> None:
        """Activate the formerly active nodes, and paused ones whose slots may need a restart."""
        record = self._site.record
        needed_node_ids = {
            node_id for placement in record.placements for node_id in placement.node_ids
        }
        self.activate(
            {node.id for node in record.nodes if node.availability == "active"} | needed_node_ids
        )

    def _describe_unplaced(self) -> str:
        record = self._site.record
        tasks = self._list_live_tasks()
        placed = Counter(task.get("ServiceID") for task in tasks if task.get("NodeID"))
        pending = {task.get("ServiceID") for task in tasks if not task.get("NodeID")}
        for service in record.services:
            if service.id in pending and placed[service.id] < record.running.get(service.id, 0):
                return f"Docker has not placed {service.name}"
        return ""

    def _start_single(self, placement: Placement) -> None:
        def change(spec: Json) -> None:
            _set_replicas(spec, 1)
            if any(placement.node_ids):
                _set_constraint(spec, _PIN_PREFIX, _PIN_PREFIX + placement.node_ids[0])

        self._update(placement.service_id, change)

    def _unpin(self, placement: Placement, *, is_running: bool) -> None:
        """Remove the constraint that pins a single replica, unless it has data and does not run.

        Docker leaves a task alone if only its constraints change, and its node meets the new ones.
        """
        if is_running or not placement.has_local_data:
            self._update(placement.service_id, lambda spec: _set_constraint(spec, _PIN_PREFIX))
        elif any(placement.node_ids):
            remote.say(
                f"{self._read_name(placement.service_id)} does not run, so it keeps the constraint "
                f"{_PIN_PREFIX}{placement.node_ids[0]}, which ties it to its data."
            )

    def _run_rounds(self, placements: Sequence[Placement]) -> None:
        services = retry(lambda: self._manager.list("/services"))
        modes = {service["ID"]: service["Spec"]["Mode"] for service in services}
        counts = {
            placement.service_id: modes[placement.service_id]["Replicated"]["Replicas"]
            for placement in placements
        }
        for node_id, planned in plan_rounds(placements, counts):
            replicas = {key: count for key, count in planned.items() if key not in self._problems}
            if node_id:
                self.activate([node_id])
            else:
                self._activate_all()
            run_on_each(lambda item: self._scale(*item), replicas.items())
            if node_id:
                run_on_each(lambda item: self._await_assignment(*item), replicas.items())
        self._activate_all()

    def _await_assignment(self, service_id: str, count: int) -> None:
        """Wait until `count` slots of the service have a node.

        On a timeout, scale the pending slots away.  Otherwise Docker would start them on the node
        of a later round, without their data.
        """
        tasks: list[Json] = []

        def count_assigned() -> int:
            return len({task["Slot"] for task in tasks if task.get("NodeID")})

        def describe_trouble() -> str:
            tasks[:] = (
                task for task in self._list_live_tasks() if task.get("ServiceID") == service_id
            )
            errors = (task["Status"].get("Err", "") for task in tasks)
            return (max(errors, default="") or "it waits") if count_assigned() < count else ""

        try:
            wait(describe_trouble, _PLACEMENT_TIMEOUT_S)
        except UnavailableError as error:
            self._scale(service_id, count_assigned())
            wait(lambda: self._describe_pending([service_id]))
            name = self._read_name(service_id)
            self._problems[service_id] = f"Docker does not place {name} at its data: {error}."

    def _stop_strayed(self) -> list[Placement]:
        """Wait until the tasks have settled, and return the placements of the services that strayed.

        A service is scaled to 0 as soon as one of its tasks is assigned to a node without its data.
        """
        strayed: list[Placement] = []

        def watch(tasks: list[Json]) -> None:
            for placement in self._multi_replica_placements:
                if placement not in strayed and has_strayed(placement, tasks):
                    self._scale(placement.service_id, 0)
                    strayed.append(placement)

        self._site.settle(self._manager, "docker", watch)
        self._await_removal([placement.service_id for placement in strayed])
        return strayed

    def _await_removal(self, service_ids: Collection[str]) -> None:
        def describe_trouble() -> str:
            has_slots = any(
                task.get("ServiceID") in service_ids for task in self._list_live_tasks()
            )
            return "Docker has not removed the former slots" if has_slots else ""

        wait(describe_trouble)

    def _describe_pending(self, service_ids: Collection[str]) -> str:
        tasks = (task for task in self._list_live_tasks() if task.get("ServiceID") in service_ids)
        pending = [task for task in tasks if not task.get("NodeID")]
        return f"Docker has not placed task {pending[0]['ID']}" if pending else ""

    def _list_live_tasks(self) -> list[Json]:
        return [
            task
            for task in self._manager.list("/tasks")
            if task["DesiredState"] in _LIVE_DESIRED_STATES
        ]

    def _read_name(self, service_id: str) -> str:
        return str(retry(lambda: self._manager.get(path("services", service_id)))["Spec"]["Name"])

    def _scale(self, service_id: str, replicas: int) -> None:
        self._update(service_id, lambda spec: _set_replicas(spec, replicas))

    def _update(self, service_id: str, change: Callable[[Json], None]) -> None:
        def send() -> None:
            service = self._manager.get(path("services", service_id))
            change(service["Spec"])
            version = {"version": str(service["Version"]["Index"])}
            try:
                self._manager.post(path("services", service_id, "update"), service["Spec"], version)
            except ApiError as error:
                if error.code is ErrorCode.OUT_OF_SEQUENCE:
                    raise UnavailableError(str(error)) from error
                raise

        retry(send)
