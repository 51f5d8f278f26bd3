"""The steps that `swarmd up` adds to a deployment: set homes, check builds, list addresses.

A slot is one replica of a service, such as `db.1`.  Its home is the node that has its volumes, and
on which it therefore runs.  A label on that node records the home.
"""

import functools
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from typing import cast

from swarmd import compose
from swarmd.client import ssh
from swarmd.client.http import ApiError, Client, filters, resolve_host
from swarmd.client.nodes import update_node
from swarmd.compose import api
from swarmd.deploy import answers
from swarmd.deploy.planner._steps import SetHome
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.project import Project
from swarmd.deploy.revision import fetch_progress
from swarmd.deploy.ship.docker import check_sources
from swarmd.deploy.ship.platforms import node_platforms
from swarmd.deploy.ship.recipes import recipes
from swarmd.errors import ErrorCode, PreconditionError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.networking.port_addresses import bracketed, from_label, key_of
from swarmd.model.routing.routes import ROUTE, option
from swarmd.model.settings import FLOATING_ADDRESS, home_label, is_autoscaled
from swarmd.model.storage.data_labels import old_copy_label


def set_home(client: Client, step: SetHome) -> None:
    """Put the slot's home label on the step's node, and remove the label from all other nodes.

    Raises PreconditionError if the caller may not label nodes, or if the data has left that node
    since the plan was made.
    """
    label = home_label(step.service, step.slot)
    try:
        if step.node_id not in step.former_ids:
            _update_node(client, step.node_id, functools.partial(_add_home, step, label))
        for node_id in step.former_ids:
            if node_id != step.node_id:
                relabel(client, node_id, remove=[label])
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        raise PreconditionError(
            f"{step.service} has its data on {step.hostname}, and you may not "
            f"label nodes: ask an administrator to give the label {label}=yes to that node alone"
        ) from error


def _add_home(step: SetHome, label: str, node: api.Node) -> api.NodeSpec:
    """Return the node's spec with the home label, unless a volume has moved away from the node.

    A move changes the node's version, so a move after this check makes the update fail.
    """
    labels = node["Spec"]["Labels"]
    for name in step.volumes:
        if old_copy_label(name) in labels:
            error = PreconditionError(f"volume {name} has moved to another node meanwhile")
            raise error.with_code(ErrorCode.PLAN_OUTDATED)
    return {**node["Spec"], "Labels": labels | {label: "yes"}}


def relabel(
    client: Client, node_id: str, *, add: Sequence[str] = (), remove: Sequence[str]
) -> None:
    """Remove the labels `remove` from a node, and then set each label of `add` to "yes"."""

    def make_spec(node: api.Node) -> api.NodeSpec:
        labels = {key: text for key, text in node["Spec"]["Labels"].items() if key not in remove}
        return {**node["Spec"], "Labels": labels | dict.fromkeys(add, "yes")}

    _update_node(client, node_id, make_spec)


def _update_node(
    client: Client, node_id: str, make_spec: Callable[[api.Node], api.NodeSpec]
) -> None:
    update_node(client, node_id, lambda node: dict(make_spec(cast("api.Node", node))))


def check_builds(project: Project, plan: DataPlan) -> None:
    """Raise ComposeError if the source files of an image that the plan builds are missing."""
    platforms = node_platforms(plan.swarm.nodes.values())
    for recipe in recipes(plan.files.loaded, str(project.folder), platforms):
        check_sources(recipe)


def unnamed_volumes(client: Client, specs: compose.StackSpecs) -> Iterator[str]:
    """Yield a warning for each service that runs with a volume which only its image declares."""
    all_volumes = cast("api.VolumeList", client.find("/swarmd/volumes") or {}).get("Volumes", ())
    task_names = (
        name for volume in all_volumes if volume["IsAnonymous"] for name in volume["UsedBy"]
    )
    for name in sorted({task.rpartition(".")[0] for task in task_names} & specs.services.keys()):
        yield (
            f"{name} has a volume without a name, and its next task gets an empty one. If it keeps "
            "data there, mount a named volume at the path that its image declares"
        )


def addresses(client: Client, stack: str) -> Iterator[tuple[str, str]]:
    """Yield the service's short name and the address for each route and port that can answer."""
    find_hosts = functools.cache(lambda: _find_node_addresses(client))
    for service in sorted(
        _list_serving(client, stack), key=lambda service: service["Spec"]["Name"]
    ):
        name = service["Spec"]["Name"].removeprefix(f"{stack}_")
        labels = service["Spec"]["Labels"]
        for route in option(labels, ROUTE) or ():
            yield name, f"https://{route.address}"
        allocated = service.get("Endpoint", {}).get("Ports", ())
        requested = service["Spec"].get("EndpointSpec", {}).get("Ports", ())
        requested_keys = set(map(key_of, requested))
        for port in cast("list[api.Port]", from_label(requested, labels)):
            assigned_ports = (
                candidate.get("PublishedPort")
                for candidate in allocated
                if candidate["TargetPort"] == port["TargetPort"]
                and key_of(candidate) not in requested_keys
            )
            number = port.get("PublishedPort") or next(assigned_ports, None)
            formatted = (_format_address(port, number, host) for host in find_hosts())
            for address in dict.fromkeys(formatted):
                yield name, address


def _list_serving(client: Client, stack: str) -> Iterator[api.Service]:
    """Yield the services that run a task, or that a connection would wake."""

    @functools.cache
    def list_stopped() -> set[str]:
        progress = cast("answers.Progress | None", fetch_progress(client, stack))
        verdicts = progress["Services"] if progress else []
        return {verdict["ID"] for verdict in verdicts if verdict.get("IsStopped")}

    query = {"status": "true", **filters({"label": [f"{NAMESPACE_LABEL}={stack}"]})}
    for service in cast("list[api.Service]", client.list("/services", query)):
        if service["ServiceStatus"]["RunningTasks"] or (
            is_autoscaled(service["Spec"]["Labels"]) and service["ID"] not in list_stopped()
        ):
            yield service


def _find_node_addresses(client: Client) -> list[str]:
    """Return the addresses at which the user may reach the swarm's published ports.

    The first is the swarm's floating address, or else this node's address.  If the client connects
    by ssh, the address that ssh uses follows, because on a cloud the first address is private.
    """
    swarm = client.fetch_swarm_info()
    labels = (swarm.get("Cluster") or {}).get("Spec", {}).get("Labels") or {}
    advertised = labels.get(FLOATING_ADDRESS) or swarm.get("NodeAddr") or "NODE"
    host = resolve_host(client.host)
    ssh_address = ssh.find_address(host) if host.startswith("ssh://") else ""
    return [advertised, ssh_address] if ssh_address else [advertised]


def _format_address(port: api.Port, number: int | None, host: str) -> str:
    target = f"{port['TargetPort']}/{port['Protocol']}"
    if port.get("PublishMode") == "host":
        location = f"{bracketed(port['HostIP'])}:" if "HostIP" in port else "port "
        return f"{location}{number or 'of the engine'} on the node of each task → {target}"
    location = " on each node" if "HostIP" in port else ""
    return f"{bracketed(port.get('HostIP', host))}:{number or '?'}{location} → {target}"
