"""The steps of a take-over and a hand-back that act on swarmd's swarm.

A take-over forms the swarm on the hosts of Docker's swarm, and sends it Docker's objects in
requests called *arrivals*.  No task starts until the last arrival is marked as complete.  A
hand-back stops the swarm's services before the hosts return to Docker.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.remote import run_on_each
from swarmd.cli.commands.hosts.turns import is_well, name_of
from swarmd.cli.commands.swarm_mode import _scripts
from swarmd.cli.commands.swarm_mode._back_plan import take_fingerprints
from swarmd.cli.commands.swarm_mode._engines import connect_swarmd
from swarmd.cli.commands.swarm_mode._move_plan import MovePlan
from swarmd.cli.commands.swarm_mode._record import Stage
from swarmd.cli.commands.swarm_mode._refusals import DockerHost
from swarmd.cli.commands.swarm_mode._site import (
    TASKS_TIMEOUT_S,
    Site,
    set_availability,
    wait,
)
from swarmd.cli.commands.swarm_mode._slots import is_job
from swarmd.client.docker_swarm import read_objects
from swarmd.client.http import ApiError, Client, Json, path
from swarmd.client.polling import retry
from swarmd.defaults import NODE_PORT
from swarmd.errors import PreconditionError, SwarmError
from swarmd.wire.arrival import Arrival

_ARRIVAL = "/swarmd/arrival"
#: A request becomes one Raft log entry of at most 1.5 MiB, and records are larger than their JSON.
_BATCH_BYTES = 256 << 10
_JOIN_TIMEOUT_S = 60.0


def connect_manager(site: Site) -> Client:
    """Return a client of a node that is a manager now, as roles may change.  Raises SwarmError."""
    errors = []
    for node in sorted(site.record.nodes, key=lambda node: not node.is_manager):
        client = connect_swarmd(node.login)
        try:
            info = client.fetch_swarm_info()
        except SwarmError as error:
            errors.append(str(error))
            continue
        if (info.get("Cluster") or {}).get("ID") == site.record.swarm_id:
            return client
        if info["LocalNodeState"] == "locked":
            errors.append(f"{node.login} is locked: run `swarmd -H {client.host} swarm unlock`")
    raise PreconditionError(
        "\n".join(
            [
                *errors,
                (
                    "No manager of swarmd answers, so nobody knows where the data is now. Start "
                    "them, or see 'Going back by hand' in docs/reference/from-swarm.md."
                ),
            ]
        )
    )


def has_started(site: Site) -> bool:
    """Whether the new swarm has begun to run tasks, and is not being erased.  Raises SwarmError."""
    if site.record.stage is Stage.STARTING:
        manager = connect_manager(site)
        return not retry(lambda: manager.get(_ARRIVAL))["IsOpen"]
    return site.record.stage in (Stage.MOVED, Stage.HALTING)


def form(
    site: Site, plan: MovePlan, hosts: Sequence[DockerHost], secrets: Mapping[str, str]
) -> None:
    """Form the swarm, add the objects, and let the tasks start.  Raises SwarmError."""
    remote.say("Forming the swarm.")
    site.run(lambda _node, _shutdown: _scripts.START_SWARMD)
    founder = next(host for host in hosts if host.node_id == site.record.managers[0].id)
    manager = connect_swarmd(founder.login)
    predecessor = {
        "ID": site.record.swarm_id,
        "NodeID": founder.node_id,
        "UnlockKey": site.unlock_key,
    }
    addresses = _build_addresses(founder)
    manager.post("/swarm/init", {**plan.settings, **addresses, "Predecessor": predecessor})
    tokens = _add(manager, Arrival(nodes=plan.arrival.nodes))["JoinTokens"]

    def join(host: DockerHost) -> None:
        invitation = {
            "JoinToken": tokens[host.node_id],
            "RemoteAddrs": [addresses["AdvertiseAddr"]],
        }
        try:
            connect_swarmd(host.login).post("/swarm/join", _build_addresses(host) | invitation)
        except ApiError as error:
            raise PreconditionError(f"{host.login} cannot join: {error.message}") from error

    run_on_each(join, (host for host in hosts if host is not founder))
    wait(lambda: _describe_absence(manager), _JOIN_TIMEOUT_S)
    remote.say("Adding the networks, secrets, configs and services.")
    for batch in _split(_fill_secrets(plan.arrival, secrets)):
        _add(manager, batch)
    fingerprints = retry(lambda: take_fingerprints(manager.get("/swarm"), read_objects(manager)))
    site.advance(Stage.STARTING, fingerprints=fingerprints)
    remote.say("Starting the tasks.")
    _add(manager, Arrival(is_complete=True), is_repeatable=False)


def _build_addresses(host: DockerHost) -> dict[str, str]:
    """Return the addresses for `swarm init` or `join`: those the host had in Docker's swarm.

    A worker of Docker's swarm may never have been given an address to listen on.
    """
    has_ipv6 = ":" in host.address
    listen_ip, _, port = (host.listen_address or f":{NODE_PORT}").rpartition(":")
    if listen_ip in ("", "0.0.0.0"):  # noqa: S104 - as Docker has it
        listen_ip = "[::]" if has_ipv6 else "0.0.0.0"  # noqa: S104
    return {
        "ListenAddr": f"{listen_ip}:{port}",
        "AdvertiseAddr": f"[{host.address}]:{port}" if has_ipv6 else f"{host.address}:{port}",
        "DataPathAddr": host.data_path_address,
    }


def _describe_absence(manager: Client) -> str:
    absent = [name_of(node) for node in manager.list("/nodes") if not is_well(node)]
    return f"node {absent[0]} is not ready: see `journalctl -u swarmd` there" if absent else ""


def _add(manager: Client, arrival: Arrival, *, is_repeatable: bool = True) -> Json:
    def send() -> object:
        return manager.post(_ARRIVAL, msgspec.json.encode(arrival))

    answer = retry(send) if is_repeatable else send()
    assert isinstance(answer, dict)
    return answer


def _fill_secrets(arrival: Arrival, data: Mapping[str, str]) -> Arrival:
    filled = (
        replace(secret, spec={**secret.spec, "Data": data[secret.id]}) for secret in arrival.secrets
    )
    return replace(arrival, secrets=tuple(filled))


def _split(arrival: Arrival) -> Iterator[Arrival]:
    """Yield the objects in requests of a bounded size, each after the objects that it refers to."""
    for kind in ("networks", "secrets", "configs", "services"):
        batch: list[object] = []
        size = 0
        for item in getattr(arrival, kind):
            item_size = len(msgspec.json.encode(item))
            if batch and size + item_size > _BATCH_BYTES:
                yield replace(Arrival(), **{kind: tuple(batch)})
                batch = []
                size = 0
            batch.append(item)
            size += item_size
        if batch:
            yield replace(Arrival(), **{kind: tuple(batch)})


def finish(site: Site) -> None:
    """Pause the nodes that Docker had paused, once their tasks keep running.  Raises SwarmError."""
    manager = connect_manager(site)
    site.run(lambda _node, shutdown: _scripts.show_swarm_to_others(shutdown))
    site.settle(manager, "swarmd")
    for node in site.record.nodes:
        if node.availability == "pause":
            set_availability(manager, node.id, "pause")
    site.advance(Stage.MOVED)


def list_left_data(manager: Client) -> list[str]:
    """Describe each slot that runs without its earlier data, with the remedies.  Raises SwarmError."""
    problems = retry(lambda: manager.list("/swarmd/problems"))
    return [
        f"{problem['Title']}. {problem['Cause']}."
        for problem in problems
        if problem["Key"].startswith("left-data/")
    ]


def _steer_services(site: Site, verb: str) -> None:
    """Stop or start all services but the jobs, whose runs end with the swarm.  Raises SwarmError."""
    manager = connect_manager(site)
    services = [
        service
        for service in retry(lambda: manager.list("/services"))
        if not is_job(service["Spec"])
    ]
    paths = [path("swarmd", "services", service["ID"], verb) for service in services]
    run_on_each(lambda api_path: retry(lambda: manager.post(api_path)), paths)


def halt(site: Site) -> None:
    """Stop all services, and wait until no task writes.  Raises SwarmError."""
    remote.say("Stopping swarmd's tasks.")
    _steer_services(site, "stop")
    manager = connect_manager(site)

    def describe_trouble() -> str:
        tasks = (task for task in manager.list("/tasks") if "JobIteration" not in task)
        running = [task for task in tasks if task["Status"]["State"] in ("starting", "running")]
        return f"task {running[0]['ID']} has not stopped: see `swarmd status`" if running else ""

    wait(describe_trouble, TASKS_TIMEOUT_S)


def pause_nodes(site: Site) -> None:
    """Pause all nodes, so that a leaving node does not move its mirrored slots to another one."""
    manager = connect_manager(site)
    nodes = retry(lambda: manager.list("/nodes"))
    active = (node["ID"] for node in nodes if node["Spec"]["Availability"] == "active")
    run_on_each(lambda node_id: set_availability(manager, node_id, "pause"), active)


def resume(site: Site) -> None:
    """Undo `halt`, and the `pause_nodes` of an interrupted run.  Raises SwarmError."""
    manager = connect_manager(site)
    nodes = retry(lambda: manager.list("/nodes"))
    paused = {node["ID"] for node in nodes if node["Spec"]["Availability"] == "pause"}
    for node in site.record.nodes:
        if node.id in paused and node.availability != "pause":
            set_availability(manager, node.id, "active")
    _steer_services(site, "start")
