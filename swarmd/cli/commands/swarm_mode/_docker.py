"""Pauses Docker's swarm, sets it aside, and brings it back with each slot on the node of its data."""

from collections.abc import Callable, Collection, Iterator, Mapping

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.turns import name_of
from swarmd.cli.commands.swarm_mode import _scripts, _secrets
from swarmd.cli.commands.swarm_mode._engines import connect_engine
from swarmd.cli.commands.swarm_mode._record import FormerNode, Placement, Stage
from swarmd.cli.commands.swarm_mode._site import Site, run_on_each, set_availability, wait
from swarmd.cli.commands.swarm_mode._slots import is_always_restarted
from swarmd.client.http import ApiError, Client, Json, path
from swarmd.client.polling import retry
from swarmd.errors import ErrorCode, PreconditionError, UnavailableError

#: For Docker to place the tasks without data.  Those that take longer may all go to one node.
_SPREAD_TIMEOUT_S = 10.0
_PLACEMENT_TIMEOUT_S = 30.0
_WANTED = ("ready", "running")


def _connect_manager(site: Site) -> Client:
    return connect_engine(site.record.managers[0].login)


def pause(site: Site) -> None:
    """Keep Docker from starting any task.  Those that run go on."""
    _set_availabilities(site, active=())


def _set_availabilities(site: Site, active: Collection[str] | None = None) -> None:
    """Let only the nodes of `active` take tasks; without it, those that did before the move."""
    manager = _connect_manager(site)
    present = {node["ID"]: node["Spec"] for node in retry(lambda: manager.list("/nodes"))}
    changes = {}
    for node in site.record.nodes:
        wanted = node.availability
        if active is not None and node.id in active:
            wanted = "active"
        elif active is not None and wanted == "active":
            wanted = "pause"
        if node.id in present and present[node.id]["Availability"] != wanted:
            changes[node.id] = wanted
    run_on_each(lambda node_id: set_availability(manager, node_id, changes[node_id]), changes)


def set_aside(site: Site) -> None:
    """Stop the tasks, then all engines together, and start those without their swarm."""
    remote.say("Stopping Docker's tasks.")
    site.run(_scripts.stop_tasks)
    remote.say("Setting Docker's swarm aside.")
    site.run(lambda _node, _shutdown: _scripts.STOP_ENGINE)
    site.run(lambda node, shutdown: _scripts.set_aside(site.record, node, shutdown))


def bring_back(site: Site) -> None:
    """Return to Docker's swarm from any stage in which swarmd runs no task.  Raises SwarmError."""
    if site.record.stage is Stage.PAUSING:
        _start_engines(site)
        _secrets.remove_reader(site.record)
        _set_availabilities(site)
        site.advance(Stage.RETURNED)
    if site.record.stage is Stage.STOPPING:
        set_aside(site)  # from the middle, the shortest way leads through its end
    if site.record.stage not in (Stage.PLACING, Stage.RETURNED):
        site.advance(Stage.LEAVING)
        remote.say("Taking swarmd off the hosts.")
        site.run(_scripts.leave_swarmd)
        remote.say("Starting Docker's swarm.")
        _start_engines(site)
        _hold_services(site)
        site.advance(Stage.PLACING)
    elif site.record.stage is Stage.PLACING:
        _start_engines(site)
    if site.record.stage is Stage.PLACING:
        remote.say("Starting each task on the host with its data.")
        _place_slots(site)
        site.run(lambda _node, shutdown: _scripts.start_standalone(shutdown))
        site.advance(Stage.RETURNED)
    site.delete_record()


def _start_engines(site: Site) -> None:
    """The workers come last: one that finds no manager misses Docker's gossip for a minute or more."""
    managers = site.record.managers
    workers = [node for node in site.record.nodes if not node.is_manager]
    site.run(lambda node, _shutdown: _scripts.bring_back(site.record, node), managers)
    run_on_each(lambda node: _unlock(node, site.unlock_key), managers)
    manager = _connect_manager(site)
    retry(lambda: manager.list("/nodes"), advice="See `journalctl -u docker` on the managers.")
    site.run(lambda node, _shutdown: _scripts.bring_back(site.record, node), workers)
    ids = {node.id for node in site.record.nodes}

    def describe_trouble() -> str:
        nodes = (node for node in manager.list("/nodes") if node["ID"] in ids)
        absent = [name_of(node) for node in nodes if node["Status"]["State"] != "ready"]
        return f"Docker's node {absent[0]} is not ready" if absent else ""

    wait(describe_trouble)


def _unlock(node: FormerNode, unlock_key: str) -> None:
    engine = connect_engine(node.login)
    if unlock_key and engine.get("/info")["Swarm"]["LocalNodeState"] == "locked":
        engine.post("/swarm/unlock", {"UnlockKey": unlock_key})


def _update_service(manager: Client, service_id: str, change: Callable[[Json], None]) -> None:
    def send() -> None:
        service = manager.get(path("services", service_id))
        change(service["Spec"])
        version = {"version": str(service["Version"]["Index"])}
        try:
            manager.post(path("services", service_id, "update"), service["Spec"], version)
        except ApiError as error:
            if error.code is ErrorCode.OUT_OF_SEQUENCE:
                raise UnavailableError(str(error)) from error
            raise

    retry(send)


def _scale(manager: Client, service_id: str, replicas: int) -> None:
    def change(spec: Json) -> None:
        spec["Mode"] = {"Replicated": {"Replicas": replicas}}

    _update_service(manager, service_id, change)


def _list_wanted(manager: Client) -> list[Json]:
    return [task for task in manager.list("/tasks") if task["DesiredState"] in _WANTED]


def _hold_services(site: Site) -> None:
    """Give each service with a placement its mounts, and take its slots away."""
    manager = _connect_manager(site)

    def hold(placement: Placement) -> None:
        def change(spec: Json) -> None:
            template = spec["TaskTemplate"]
            template["ContainerSpec"]["Mounts"] = list(placement.mounts)
            if placement.replicas is not None:
                spec["Mode"] = {"Replicated": {"Replicas": 0}}
            elif not is_always_restarted(spec):
                template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1

        _update_service(manager, placement.service_id, change)

    run_on_each(hold, site.record.placements)
    held = {p.service_id for p in site.record.placements if p.replicas is not None}

    def describe_trouble() -> str:
        has_slots = any(task.get("ServiceID") in held for task in _list_wanted(manager))
        return "Docker has not removed the former slots" if has_slots else ""

    wait(describe_trouble)


def _place_slots(site: Site) -> None:
    """Add slot after slot while only its node is active, since Docker's API cannot name a task's node."""
    manager = _connect_manager(site)
    placements = [p for p in site.record.placements if p.replicas is not None]
    _spread_other_tasks(site)
    services = retry(lambda: manager.list("/services"))
    modes = {service["ID"]: service["Spec"]["Mode"] for service in services}
    counts = {p.service_id: modes[p.service_id]["Replicated"]["Replicas"] for p in placements}
    for node_id, replicas in _plan_rounds(placements, counts):
        _set_availabilities(site, active=[node_id] if node_id else None)
        run_on_each(lambda item: _scale(manager, *item), replicas.items())
        if node_id:
            _await_assignment(manager, replicas)
    _set_availabilities(site)
    # A rollback would undo the mounts or the last count, unless the previous spec is the same.
    service_ids = (placement.service_id for placement in site.record.placements)
    run_on_each(lambda key: _update_service(manager, key, lambda _spec: None), service_ids)


def _plan_rounds(
    placements: Collection[Placement], counts: Mapping[str, int]
) -> Iterator[tuple[str, dict[str, int]]]:
    """Yield a node, and the counts to which services grow on it; without a node, on any.

    `counts` are the present ones.  An interrupted run may have left the last slot of each pending,
    so that gets its round again.
    """
    queues = {}
    for placement in placements:
        node_ids = list(placement.node_ids)
        node_ids += [""] * ((placement.replicas or 0) - len(node_ids))
        slots = list(enumerate(node_ids, 1))
        queues[placement.service_id] = slots[max(0, counts[placement.service_id] - 1) :]
    while heads := [queue[0][1] for queue in queues.values() if queue]:
        node_id = heads[0]
        replicas = {}
        for service_id, queue in queues.items():
            while queue and queue[0][1] == node_id:
                replicas[service_id] = queue.pop(0)[0]
        yield node_id, replicas


def _spread_other_tasks(site: Site) -> None:
    """Let the services without data spread over all nodes, before a single node is active."""
    manager = _connect_manager(site)
    held = {p.service_id: p for p in site.record.placements if p.replicas is not None}
    if not held:
        return
    for task in retry(lambda: _list_wanted(manager)):
        if task.get("ServiceID") in held and not task.get("NodeID"):
            _scale(manager, task["ServiceID"], task["Slot"] - 1)  # an interrupted run has left it
    wait(lambda: _describe_pending(manager, held))
    _set_availabilities(site)
    try:
        wait(lambda: _describe_pending(manager, site.record.running), _SPREAD_TIMEOUT_S)
    except UnavailableError as error:
        remote.say(f"Going on, although {error}.")


def _describe_pending(manager: Client, service_ids: Collection[str]) -> str:
    tasks = (task for task in _list_wanted(manager) if task.get("ServiceID") in service_ids)
    pending = [task for task in tasks if not task.get("NodeID")]
    return f"Docker has not placed task {pending[0]['ID']}" if pending else ""


def _await_assignment(manager: Client, replicas: Mapping[str, int]) -> None:
    def describe_trouble() -> str:
        tasks = _list_wanted(manager)
        for service_id, count in replicas.items():
            own = [task for task in tasks if task.get("ServiceID") == service_id]
            if len({task["Slot"] for task in own if task.get("NodeID")}) < count:
                errors = (task["Status"].get("Err", "") for task in own)
                name = manager.get(path("services", service_id))["Spec"]["Name"]
                return f"Docker does not place {name} at its data: {max(errors, default='')}"
        return ""

    try:
        wait(describe_trouble, _PLACEMENT_TIMEOUT_S)
    except UnavailableError as error:
        raise PreconditionError(f"{error}. Mend that with `docker service update`") from error
