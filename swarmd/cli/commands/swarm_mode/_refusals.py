"""Finds the reasons why a Docker swarm cannot move to swarmd now, each with its remedy.  Pure.

Each `check_*` function yields sentences for the user.  A slot is one replica, such as `db.1`.  The
objects that swarmd itself would refuse are found elsewhere, by the rehearsal in `_move_plan`.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from swarmd.cli.commands.hosts.turns import is_well, name_of
from swarmd.cli.commands.swarm_mode._slots import (
    Inventory,
    Lists,
    PlacedService,
    get_container_spec,
    get_name,
    is_job,
    list_standalone,
)
from swarmd.client.http import Json
from swarmd.lib.advice import Advice, NextStep, chain_steps

_STARTED = ("assigned", "accepted", "preparing", "ready", "starting", "running")


@dataclass(frozen=True)
class DockerHost:
    """A host of Docker's swarm, as its engine and its files describe it."""

    login: str
    #: The output of `docker info`.
    info: Json
    inventory: Inventory
    #: The listen address that it was given when it joined, from the engine's `docker-state.json`.
    listen_address: str = ""
    #: Its data path address, from the same file.
    data_path_address: str = ""
    #: When its certificate expires, in seconds since 1970.
    expires_at: int = 0
    #: The subnets of its interfaces, routes and name servers.
    subnets: tuple[str, ...] = ()
    has_set_aside_swarm: bool = False
    #: Whether the folder of its swarm is a mount point.
    has_mounted_swarm: bool = False

    @property
    def node_id(self) -> str:
        """Its id in Docker's swarm."""
        return str(self.info["Swarm"].get("NodeID", ""))

    @property
    def address(self) -> str:
        """The IP address that it advertises."""
        return str(self.info["Swarm"].get("NodeAddr", ""))

    @property
    def is_manager(self) -> bool:
        """Whether it is a working manager."""
        return bool(self.info["Swarm"].get("ControlAvailable"))


def check_hosts(hosts: Sequence[DockerHost]) -> Iterator[str]:
    """Yield why these hosts are not the working nodes of one Docker swarm."""
    logins_by_node_id: dict[str, str] = {}
    for host in hosts:
        state = host.info["Swarm"]["LocalNodeState"]
        if state == "locked":
            yield f"{host.login} is a locked manager: run `docker swarm unlock` there."
        elif state == "inactive":
            yield (
                f"{host.login} is in no Docker swarm: leave it out, and add it afterwards without "
                "--take-over."
            )
        elif state != "active":
            yield f"Docker's swarm does not work on {host.login}: see `docker info` there."
        elif (other_login := logins_by_node_id.setdefault(host.node_id, host.login)) != host.login:
            yield f"{other_login} and {host.login} are the same node: name it once."
        if host.has_set_aside_swarm:
            yield (
                f"{host.login} has another swarm in {host.info['DockerRootDir']}/swarm.set-aside: "
                "move that folder elsewhere."
            )
        if host.has_mounted_swarm:
            yield (
                f"{host.info['DockerRootDir']}/swarm on {host.login} is a mount point, which cannot be "
                "renamed: mount that disk elsewhere, and leave a symbolic link to it. Keep all "
                "nodes paused while that engine is stopped, or its tasks start away from their data."
            )
    if len(logins_by_node_id) == len(hosts) and choose_manager(hosts) is None:
        yield "No named host is a manager of all the others: name all hosts of one Docker swarm."


def choose_manager(hosts: Sequence[DockerHost]) -> DockerHost | None:
    """Return the first host that all hosts know as a manager, so that no worker can pose as one."""
    manager_ids_per_host = [
        {manager["NodeID"] for manager in host.info["Swarm"].get("RemoteManagers") or ()}
        for host in hosts
    ]
    managers = (host for host in hosts if host.is_manager)
    return next(
        (host for host in managers if all(host.node_id in ids for ids in manager_ids_per_host)),
        None,
    )


def check_swarm(swarm: Json, lists: Lists, hosts: Sequence[DockerHost]) -> Iterator[str]:
    """Yield a refusal for each node that is down, not named or removed, and for a CA rotation."""
    named_node_ids = {host.node_id for host in hosts}
    for node in lists["nodes"]:
        name = name_of(node)
        if not is_well(node):
            steps = (NextStep("start it"), _advise_removal(node))
            yield f"{Advice(f'Node {name} is down', steps)}."
        elif node["ID"] not in named_node_ids:
            yield f"Node {name} is missing from the command: all nodes move together."
    for host in hosts:
        if all(node["ID"] != host.node_id for node in lists["nodes"]):
            yield f"{host.login} was removed from Docker's swarm: leave it out."
    if swarm.get("RootRotationInProgress"):
        yield "Docker is rotating its root certificate: wait until `docker swarm ca` has ended."


def _advise_removal(node: Json) -> NextStep:
    """Return the step that removes a lost node from Docker's swarm."""
    removal = NextStep("remove it, if it is gone for good", ("docker", "node", "rm", node["ID"]))
    if "ManagerStatus" not in node:
        return removal
    demotion = NextStep(
        "demote it, if it is gone for good", ("docker", "node", "demote", node["ID"])
    )
    return chain_steps(demotion, removal._replace(purpose="remove it"))


def check_services(services: Sequence[PlacedService], lists: Lists) -> Iterator[str]:
    """Yield a refusal for each update or job under way, and for slots that Docker cannot restore."""
    started_tasks: dict[str, list[Json]] = {}
    for task in lists["tasks"]:
        if task["Status"]["State"] in _STARTED and task["DesiredState"] in ("running", "complete"):
            started_tasks.setdefault(task.get("ServiceID", ""), []).append(task)
    for placed in services:
        name = placed.name
        tasks = started_tasks.get(placed.service["ID"], [])
        state = (placed.service.get("UpdateStatus") or {}).get("State")
        current_container_spec = get_container_spec(placed.spec)
        has_outdated_task = any(
            task["Spec"].get("ContainerSpec") != current_container_spec for task in tasks
        )
        if state in ("updating", "rollback_started"):
            yield f"{name} is being updated: wait until `docker service ps {name}` shows the end."
        elif state in ("paused", "rollback_paused") and has_outdated_task:
            yield (
                f"The update of {name} is paused, and the move would complete it: first finish it, "
                f"or run `docker service rollback {name}`."
            )
        if tasks and is_job(placed.spec):
            yield f"The job {name} is running: wait until it has ended."
        yield from check_gaps(placed, "docker")


def check_gaps(placed: PlacedService, program: str) -> Iterator[str]:
    """Yield a refusal if slot numbers matter and have gaps.  Docker always fills the lowest slots."""
    if placed.has_numbered_gaps:
        highest = max(slot.former_number for slot in placed.slots)
        yield (
            f"{placed.name} uses the numbers of its slots, and some below {highest} are missing. "
            f"Docker could not return to those: run `{program} service scale {placed.name}={highest}`."
        )


def check_containers(inventories: Mapping[str, Inventory]) -> Iterator[str]:
    """Yield a refusal for each container that an engine's restart would delete.

    The keys of `inventories` name the hosts.
    """
    for host, inventory in inventories.items():
        for container in list_standalone(inventory):
            if container["HostConfig"].get("AutoRemove"):
                yield (
                    f"Container {get_name(container)} on {host} was started with --rm, so the "
                    "engine's restart would delete it with its anonymous volumes: first let it end."
                )
