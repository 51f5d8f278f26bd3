"""Checks and advice for `swarmd swarm leave`.

`plan_leave` is the dry run, which forecasts what happens to this node's tasks and data.
`advise_manager` tells a manager how to leave without costing the swarm its quorum.
"""

from contextlib import suppress

import click

from swarmd.cli.commands.hosts.turns import is_well
from swarmd.cli.format.tables import Json
from swarmd.cli.plan.run import show
from swarmd.client.http import ApiError, Client, filters
from swarmd.client.nodes import refer_to_node
from swarmd.client.planned import PlannedClient
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.advice import Advice, chain_steps
from swarmd.lib.printable import one_line
from swarmd.model.labels import SERVICE_NAME_LABEL, TASK_ID_LABEL, TASK_NAME_LABEL
from swarmd.model.node_steps import advise_demoting, advise_leaving
from swarmd.wire.errors import IS_REMOVED, NO_LEADER_WARNING, REMOVED_ADVICE


def check_leave(client: Client, *, force: bool) -> Json:
    """Return the daemon's forecast for this node's data, or raise its refusal to leave.

    Docker's forecast is empty.
    """
    return client.find("/swarmd/node/leave", {"force": "1"} if force else None) or {}


def advise_manager(client: Client) -> Advice:
    """Advise a manager whose leave was refused because the others might lose their quorum."""
    info = client.fetch_swarm_info()
    if info.get("Error") == IS_REMOVED:
        return REMOVED_ADVICE
    own_id = info["NodeID"]
    nodes: list[Json] = []
    if NO_LEADER_WARNING not in (info.get("Warnings") or ()):  # without a leader, it fails slowly
        with suppress(SwarmError):
            nodes = client.list("/nodes")
    demotions = [
        advise_demoting(refer_to_node(nodes, node["ID"]), "demote a manager that is down")
        for node in nodes
        if node["ID"] != own_id and node["Spec"]["Role"] == "manager" and not is_well(node)
    ]
    if not nodes:
        demotions = [advise_demoting("NODE", "demote each manager that is down")]
    step = chain_steps(
        *demotions,
        advise_demoting(refer_to_node(nodes, own_id) if nodes else own_id, "demote this node"),
        advise_leaving("leave, when it is a worker"),
    )
    return Advice("To keep the quorum, do not use --force.", (step,))


def _check_role(client: Client, *, force: bool) -> Json:
    """Return the node's `/info`, or raise if its role forbids it to leave."""
    if not force:
        with suppress(ApiError):
            # This call only waits for a pending demotion.  A refusal is reported later.
            check_leave(client, force=False)
    info = client.get("/info")
    swarm = info["Swarm"]
    if swarm["LocalNodeState"] == "inactive":
        raise PreconditionError("This node is not part of a swarm")
    is_manager = swarm.get("ControlAvailable")
    # A manager that restarted without a majority has no `ControlAvailable` yet.
    is_listed = any(
        manager["NodeID"] == swarm["NodeID"] for manager in swarm.get("RemoteManagers") or []
    )
    if (is_manager or is_listed or swarm["LocalNodeState"] == "locked") and not force:
        raise PreconditionError(
            "a manager leaves only with --force: add it, or demote the node first"
        )
    return info


def plan_leave(client: Client, *, force: bool, is_json: bool) -> int:
    """Print the forecast, and return the exit status of a plan."""
    info = _check_role(client, force=force)
    swarm = info["Swarm"]
    forecast = check_leave(client, force=force)
    for move in forecast.get("Moves", ()):
        click.echo(one_line(f"It would move {move} first."), err=True)
    for warning in forecast.get("Warnings", ()):
        click.echo(one_line(f"WARNING: {warning}"), err=True)
    if not swarm.get("ControlAvailable"):
        click.echo(
            "This node knows only which tasks would stop. To see where they would start, run "
            f"`swarmd whatif --down {info['Name']}` on a manager.",
            err=True,
        )
        return show(_forecast_locally(client, info["Name"]), is_json=is_json)
    nodes = [node for node in client.list("/nodes") if node["ID"] != swarm["NodeID"]]
    other_managers = [node["ManagerStatus"] for node in nodes if node.get("ManagerStatus")]
    if not other_managers:
        click.echo("This is the last manager: leaving erases the swarm's state.", err=True)
        return show(_forecast_locally(client, info["Name"]), is_json=is_json)
    reachable_count = sum(manager["Reachability"] == "reachable" for manager in other_managers)
    manager_count = len(other_managers) + 1
    if 2 * reachable_count <= manager_count:
        click.echo("The other managers may lose their quorum: demote this node first.", err=True)
    planning = PlannedClient(client.host)
    planning.post("/swarm/leave", query={"node": swarm["NodeID"]})
    outcome = planning.outcome()
    for difference in outcome["Differences"]:
        # Drop the warning that volumes stay behind.  A sticky service's data either moves with it,
        # or a warning above has already said that the data stays.
        if forecast.get("Moves") and difference.get("IsSticky"):
            difference["LeftVolumes"] = []
    return show(outcome, is_json=is_json)


def _forecast_locally(client: Client, hostname: str) -> Json:
    """Build a forecast from this node's containers alone: their tasks stop."""
    stopping: dict[str, list[Json]] = {}
    for container in client.list("/containers/json", filters({"label": [TASK_ID_LABEL]})):
        labels = container["Labels"]
        name = labels[TASK_NAME_LABEL].rpartition(".")[0]
        tasks = stopping.setdefault(labels[SERVICE_NAME_LABEL], [])
        tasks.append({"Task": name, "Before": hostname, "After": None})
    membership_change = {"Field": "membership", "Before": "member", "After": "left"}
    differences = [_difference("node", hostname, Action="update", Fields=[membership_change])]
    differences += [_difference("service", name, Tasks=stopping[name]) for name in sorted(stopping)]
    return {"Differences": differences, "IsExact": True}


def _difference(kind: str, name: str, **parts: object) -> Json:
    return {
        "Kind": kind,
        "Name": name,
        "Action": "",
        "Fields": [],
        "Tasks": [],
        "Waiting": 0,
        "Reason": "",
        "Remedy": "",
        "Outdated": 0,
        "HasGap": False,
        "LeftVolumes": [],
        "Capacity": [],
        **parts,
    }
