"""Refuses `swarmd up` while another container writes to the project's data.

The other writer is either a container outside the swarm, or the task of an *orphan*: a deployed
service that the Compose files no longer define.
"""

import posixpath
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from swarmd.compose import StackSpecs, api
from swarmd.compose.data_notes import pins
from swarmd.compose.project.risks import describe_unprotected
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.lib.printable import one_line
from swarmd.model.storage.volumes import volumes
from swarmd.model.storage.writers import (
    COMPOSE_PROJECT_LABEL,
    SIDECAR_LABEL,
    advise_freeing_network,
    advise_stopping_container,
    describe_source,
    excludes,
    find_shared_source,
    parse_stop_command,
)

#: `db.1`, or a name that ends with the id of a node or task.
_TASK_NAME = re.compile(r".+\.([0-9]+|[0-9a-z]{25})")


class _Obstacle(NamedTuple):
    text: str
    remedy: NextStep
    is_fatal: bool = True


def check_writers(
    facts: Facts, plan: DataPlan, specs: StackSpecs, warn: Callable[[str], None]
) -> None:
    """Refuse a deployment while another container writes to its data; warn of stopped ones.

    Raises PreconditionError with all the commands that stop those writers.
    """
    _check_renamed(facts, plan, specs)
    all_obstacles = dict.fromkeys(
        obstacle for spec in specs.services.values() for obstacle in _find_writers(plan, spec)
    )
    fatal_obstacles = [obstacle for obstacle in all_obstacles if obstacle.is_fatal]
    for text, remedy, is_fatal in all_obstacles:
        if not is_fatal:
            warn(one_line(str(Advice(text, [remedy]))))
    if not fatal_obstacles:
        return
    fatal_obstacles += _find_networks(facts, specs)
    lines = [
        "the project's data is in use, and a second writer would damage it:",
        *(f"  {obstacle.text}" for obstacle in fatal_obstacles),
        f"A deliberate sidecar needs the label {SIDECAR_LABEL}=yes, or a read-only mount.",
        "These commands keep the named volumes:",
    ]
    remedies = dict.fromkeys(obstacle.remedy for obstacle in fatal_obstacles)
    next_steps = chain_steps(*remedies, NextStep("deploy again"))
    raise PreconditionError("\n".join(map(one_line, lines))).with_steps(next_steps)


def _check_renamed(facts: Facts, plan: DataPlan, specs: StackSpecs) -> None:
    """Refuse a renamed service while the service of its former name writes to the same volume.

    Even with --remove-orphans, the new service would start while the former one is still stopping.
    """
    for former, name, volume in _find_renamed(plan, specs):
        tasks = facts.list_tasks(former)
        running = [task for task in tasks if task["Status"]["State"] in ("starting", "running")]
        if len(running) == 1:
            refusal = (
                f"{name} takes the place of {former}, which still writes to volume {volume}, and "
                "a second writer could damage it"
            )
            lost_protection = describe_unprotected(
                {former: plan.swarm.services[former]}, specs.services
            )
            raise PreconditionError(
                "\n".join(map(one_line, (*lost_protection, refusal)))
            ).with_steps(*_advise_stopping(plan, specs.stack, former, running[0]))


def _advise_stopping(plan: DataPlan, stack: str, service: str, task: api.Task) -> list[NextStep]:
    """Return the steps that end a task.  A task cannot be ended while its node is down."""
    node_id = task.get("NodeID", "")
    if plan.swarm.nodes.get(node_id, {}).get("Status", {}).get("State") == "down":
        host = plan.swarm.names({node_id})
        return [
            NextStep(f"start {host} again, or mend its network: {service} may still run there"),
            NextStep("learn how to remove a lost node", ("swarmd", "doctor")),
        ]
    args = ("swarmd", "-p", stack, "stop", service.removeprefix(f"{stack}_"))
    return [
        NextStep(f"stop {service}", args, "nothing serves meanwhile"),
        NextStep("deploy, once it has stopped", ("swarmd", "up", "--remove-orphans")),
    ]


def _find_renamed(plan: DataPlan, specs: StackSpecs) -> Iterator[tuple[str, str, str]]:
    """Yield (orphan, new service, volume) for each service that seems to have been renamed.

    That is a new service which mounts a volume at the same path as an orphan does, while no other
    deployed service has that mount.
    """
    deployed = plan.swarm.services
    for name in sorted(specs.services.keys() - deployed.keys()):
        for volume in volumes(specs.services[name]):
            users = [user for user, spec in deployed.items() if volume in volumes(spec)]
            is_orphaned = len(users) == 1 and users[0] not in (*specs.services, *specs.left_out)
            if volume.keeps_data and is_orphaned:
                yield users[0], name, volume.name


def _find_writers(plan: DataPlan, spec: api.ServiceSpec) -> Iterator[_Obstacle]:
    sources = list(_list_sources(spec))
    if not sources:
        return
    for node_id in _list_nodes(plan, spec):
        writers = plan.swarm.volumes().get("Writers", {}).get(node_id)
        host = plan.swarm.names({node_id})
        if writers is None and excludes(spec["Labels"], ""):
            copies = (copy for source in sources for copy in plan.swarm.copies(source))
            for copy in (copy for copy in copies if copy["NodeID"] == node_id):
                if copy["State"] == "in use":
                    yield from _find_users(copy["Name"], copy["UsedBy"], host)
        for writer in writers or ():
            source = find_shared_source(sources, writer["Sources"])
            if source and excludes(spec["Labels"], writer["Project"]):
                text = _describe_writer(writer, describe_source(source), host)
                remedy = parse_stop_command(writer["Command"], writer["Name"], host)
                yield _Obstacle(text, remedy, writer["IsRunning"])


def _describe_writer(writer: api.Writer, source: str, host: str) -> str:
    subject = (
        f"container {writer['Name']}{' of Docker Compose' if writer['Project'] else ''} on {host}"
    )
    if not writer["IsRunning"]:
        return f"The stopped {subject} starts again with its engine, and then writes to {source}"
    if targets := ", ".join(writer["AnonymousTargets"]):
        return f"{subject} writes to {source}. Its anonymous volume at {targets} is not taken over"
    return f"{subject} writes to {source}"


def _find_users(volume: str, users: list[str], host: str) -> Iterator[_Obstacle]:
    """Yield an obstacle for each foreign container that uses the volume.

    This is for a node that has not listed its writers in time.  If a task uses the volume too, the
    container may be a sidecar, so that obstacle is only a warning.
    """
    foreign = [user for user in users if not _TASK_NAME.fullmatch(user)]
    for name in foreign:
        text = f"container {name} on {host} has volume {volume}, and swarmd cannot tell there whether it writes"
        if foreign == users:
            yield _Obstacle(text, advise_stopping_container(name, name, host))
        else:
            inspection = NextStep("see its mounts", ("docker", "inspect", name), host=host)
            yield _Obstacle(text, inspection, is_fatal=False)


def _list_sources(spec: api.ServiceSpec) -> Iterator[str]:
    """Yield the volumes and paths that the spec's tasks can write to."""
    for volume in volumes(spec):
        if volume.keeps_data:
            yield volume.name
        if volume.keeps_data and volume.is_local and volume.device:
            yield posixpath.normpath(volume.device)
    for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
        if mount["Type"] == "bind" and not mount.get("ReadOnly"):
            yield posixpath.normpath(mount["Source"])


def _list_nodes(plan: DataPlan, spec: api.ServiceSpec) -> list[str]:
    """Return the node that has the service's data, or else all nodes that its constraints allow."""
    for group in plan.groups:
        if group.node_id and spec["Name"] in group.services:
            return [group.node_id]

    def is_allowed(node_id: str) -> bool:
        labels = plan.swarm.nodes[node_id]["Spec"]["Labels"]
        attributes = {f"node.labels.{key}": value for key, value in labels.items()}
        attributes |= {"node.id": node_id, "node.hostname": plan.swarm.names({node_id})}
        return pins(spec).keys() <= {
            (key.lower(), value.lower()) for key, value in attributes.items()
        }

    return list(filter(is_allowed, plan.swarm.nodes))


def _find_networks(facts: Facts, specs: StackSpecs) -> Iterator[_Obstacle]:
    """Yield an obstacle for each of Compose's networks whose name the stack needs.

    Such a network on the manager would make the next `swarmd up` fail, so the user is told now.
    """
    for network in facts.list_networks():
        name = network["Name"]
        project = (network.get("Labels") or {}).get(COMPOSE_PROJECT_LABEL)
        if project == specs.stack and name in specs.networks and network["Scope"] == "local":
            host = facts.fetch_hostname()
            text = f"network {name} of Docker Compose on {host} has a name that the project needs"
            yield _Obstacle(text, advise_freeing_network(name, specs.stack, host))
