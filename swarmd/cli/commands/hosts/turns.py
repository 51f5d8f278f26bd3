"""Decides in which order hosts are upgraded or rebooted, and whether the swarm can spare one.

Each `*_trouble` function returns the reason why the command has to wait or stop, or "" if it can go
on.  A slot is one replica, such as `db.1`.  A slot's home is the node with its data, and its mirror
is a copy of that data on a second node.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

from swarmd.cli.commands.hosts.facts import Facts
from swarmd.client.http import Json
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.names import LEFT_MESSAGE
from swarmd.model.node_steps import advise_removing
from swarmd.model.settings import ONE_SHOT

_ACCEPT = "add --allow-outage"


def name_of(node: Json) -> str:
    """Return the node's host name, or its id if it has not reported a name yet."""
    return str(node.get("Description", {}).get("Hostname") or node["ID"])


def has_left(node: Json) -> bool:
    """Whether the node has left the swarm.  Docker's API shows that only in the status message."""
    return (node["Status"]["State"], node["Status"].get("Message")) == ("down", LEFT_MESSAGE)


def describe_left(node: Json) -> str:
    """Say how to remove a node that has left.  Use its id, as a new node may have the same name."""
    removal = advise_removing(node["ID"], "its entry")
    return f"{Advice(f'{name_of(node)} has left the swarm', (removal,))}."


def in_order(nodes: Sequence[Json], begun: Collection[str] = ()) -> list[Json]:
    """Sort the nodes: first those that an interrupted run has begun, then workers, then managers.

    The leader comes last, so the swarm elects only once.
    """

    def rank(node: Json) -> tuple[bool, bool, bool, str]:
        manager = node.get("ManagerStatus") or {}
        return node["ID"] not in begun, bool(manager), bool(manager.get("Leader")), name_of(node)

    return sorted(nodes, key=rank)


def is_well(node: Json) -> bool:
    """Whether the node is ready and, if it is a manager, reachable."""
    reachability = (node.get("ManagerStatus") or {}).get("Reachability")
    is_worker = node["Spec"]["Role"] == "worker"
    return node["Status"]["State"] == "ready" and (is_worker or reachability == "reachable")


def host_trouble(node: Json, host: Facts) -> str:
    """Return what has not started on the node's host, or "" if its swarmd works or is locked."""
    is_connected = node["Spec"]["Role"] == "worker" or bool(host.members)
    if host.state == "locked" or (host.state == "active" and is_connected):
        return ""
    if not host.engine:
        return f"Docker Engine does not answer on {host.name}: see `journalctl -u docker` there"
    return f"swarmd does not work on {host.name}: see `journalctl -u swarmd` there"


def quorum_trouble(node: Json, nodes: Sequence[Json], *, allows_outage: bool) -> str:
    """Return why the managers cannot spare the node, or "" if they can.

    `allows_outage` applies only where waiting cannot help: with one or two managers, all of them
    healthy.
    """
    managers = [member for member in nodes if member["Spec"]["Role"] == "manager"]
    other_managers = [member for member in managers if member["ID"] != node["ID"]]
    # A worker can always be spared.  A manager can if the other healthy managers are a majority.
    if len(other_managers) == len(managers) or 2 * sum(map(is_well, other_managers)) > len(
        managers
    ):
        return ""
    trouble = f"without {name_of(node)} the managers have no quorum"
    if unhealthy_names := [name_of(member) for member in other_managers if not is_well(member)]:
        return f"{trouble}: first bring back {', '.join(unhealthy_names)}"
    if allows_outage:
        return ""
    return (
        f"{trouble}, and nothing is started or changed meanwhile: use three managers, or {_ACCEPT}"
    )


def service_trouble(services: Sequence[Json], excused: Collection[str]) -> str:
    """Describe the first service that lacks tasks or is being updated, or return ""."""
    for service in services:
        name = service["Spec"]["Name"]
        status = service.get("ServiceStatus") or {}
        is_job = {"ReplicatedJob", "GlobalJob"} & set(service["Spec"]["Mode"])
        is_one_shot = (service["Spec"].get("Labels") or {}).get(ONE_SHOT) == "yes"
        if name in excused or is_job or is_one_shot:
            continue
        running = status.get("RunningTasks", 0)
        remedy = f"see `swarmd service explain {name}`, or add --ignore {name}"
        if running < (desired := status.get("DesiredTasks", 0)):
            return f"{name} runs {running} of {desired} tasks: {remedy}"
        if (service.get("UpdateStatus") or {}).get("State") in ("updating", "rollback_started"):
            return f"{name} is being updated: {remedy}"
    return ""


def find_mirrors(node: Json, operations: Json) -> dict[str, Json]:
    """Return the mirrors of the slots whose data is on the node, keyed by slot.

    A mirror that has no node to copy to is left out.
    """
    homes_on_node = (home for home in operations["Homes"] if home["NodeID"] == node["ID"])
    slots = {home["Slot"] for home in homes_on_node if home["IsWanted"]}
    mirrors = (mirror for mirror in operations.get("Mirrors", ()) if mirror["Node"])
    return {mirror["Slot"]: mirror for mirror in mirrors if mirror["Slot"] in slots}


def mirror_trouble(mirrors: Mapping[str, Json]) -> str:
    """Describe the first mirror that has no recent copy, or return ""."""
    for slot, mirror in sorted(mirrors.items()):
        if mirror.get("IsLate"):
            service = slot.rpartition(".")[0]
            return (
                f"the mirror of {slot} has no recent copy: see `swarmd service explain {service}`, "
                f"or add --ignore {service}"
            )
    return ""


def stranded(
    node: Json, forecast: Json, homes: Sequence[Json], reference: str = ""
) -> dict[str, str]:
    """Return the problem and its remedy for each service that is down while the node is away.

    `forecast` is the answer of `whatif --drain`.  `reference` names the node in suggested commands.
    """
    name = name_of(node)
    problems_by_service = {}
    for service in forecast["Services"] or ():
        if service["Waiting"]:
            problems_by_service[service["Service"]] = (
                f"no other node can take the tasks of {service['Service']} from {name}: see "
                f"`swarmd whatif --drain {reference or name}`, or {_ACCEPT}"
            )
    for slot in forecast.get("LeftData", ()):
        problems_by_service[slot.rpartition(".")[0]] = (
            f"{slot} has its data on {name}. It would stop, and may start empty elsewhere unless "
            f"that is back in time: {_ACCEPT}, or first run "
            f"`swarmd service update --sticky {slot.rpartition('.')[0]}`"
        )
    moves = {move["Slot"]: move for move in forecast.get("DataMoves", ())}
    for home in homes:
        slot = home["Slot"]
        move = moves.get(slot)
        is_moved = move is not None and move["Phase"] == "done"
        if home["NodeID"] != node["ID"] or not home["IsWanted"] or is_moved:
            continue
        cause = f"{slot} has its data on {name}, and would stop until that is back"
        if move:
            why = move["Text"].removeprefix("failed: ")
            problem = f"{cause}, because {why}. Mend that, or {_ACCEPT}"
        else:  # managers of 0.6 move nothing by themselves
            first = NextStep("move it first", ("swarmd", "volume", "move", slot))
            problem = str(Advice(cause, (first, NextStep(f"or {_ACCEPT}"))))
        problems_by_service[slot.rpartition(".")[0]] = problem
    return problems_by_service


def divide_moves(
    node: Json, forecast: Json, homes: Sequence[Json], is_excused: Callable[[str], bool]
) -> tuple[list[Json], list[Json]]:
    """Return the moves of a drain that a reboot needs, and those that it does without.

    Data stays on the node if no task uses it, or if its service `is_excused` from running.
    """
    own_homes = {home["Slot"]: home for home in homes if home["NodeID"] == node["ID"]}
    needed = []
    needless = []
    for move in forecast.get("DataMoves", ()):
        if (home := own_homes.get(move["Slot"])) and move["Phase"] == "done":
            is_used = home["IsWanted"] or len(move["Sharers"]) > 1
            if is_used and not is_excused(move["Slot"].rpartition(".")[0]):
                needed.append(move)
            else:
                needless.append(move)
    return needed, needless
