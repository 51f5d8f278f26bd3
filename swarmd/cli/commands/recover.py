"""`swarmd recover`: makes this node the swarm's only manager, after the quorum is lost."""

import sys

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.format.tables import Json
from swarmd.client.http import ApiError, Client
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.node_steps import advise_promoting, advise_restoring_swarm
from swarmd.wire.errors import IS_REMOVED, NO_LEADER_WARNING, NOT_LOST_ADVICE, REMOVED_ADVICE

_WITHOUT_STATE = (
    NextStep("run this on a remaining manager"),
    advise_restoring_swarm("restore a backup on a host that is in no swarm, if there is none"),
)
_WHILE_LOCKED = (
    NextStep(
        "show the key if you lack it, on a manager that is not locked",
        ("swarmd", "swarm", "unlock-key"),
        then=(
            NextStep("unlock this one", ("swarmd", "swarm", "unlock")),
            NextStep("check whether more than half of the managers are still lost"),
        ),
    ),
    advise_restoring_swarm(
        "restore a backup on a host that is in no swarm, only if all are locked and the key is lost"
    ),
)


@command("recover")
@switch("-y", "--yes", text="Do not prompt for confirmation")
def recover(session: Session, args: list[str], *, yes: bool) -> None:
    """Recover the swarm on this manager when half of the managers or more are lost.

    Like 'swarm init --force-new-cluster', but shows what it will do and asks for confirmation.
    """
    del args
    session.pin_host()
    info = session.client.fetch_swarm_info()
    if info.get("LocalNodeState") == "locked":
        raise PreconditionError("this manager is locked").with_steps(*_WHILE_LOCKED)
    if not info.get("NodeID"):
        raise PreconditionError("this node is not in a swarm").with_steps(*_WITHOUT_STATE)
    if info.get("Error") == IS_REMOVED:
        raise PreconditionError.from_advice(REMOVED_ADVICE)
    if not info.get("ControlAvailable") and info["NodeID"] not in _get_manager_addresses(info):
        cause = "this node is a worker, which does not know the swarm's services"
        raise PreconditionError(cause).with_steps(*_WITHOUT_STATE)
    if _has_majority(session.client, info):
        raise PreconditionError.from_advice(NOT_LOST_ADVICE)
    click.echo(plan(info))
    if not yes:
        if not sys.stdin.isatty():
            raise InvalidArgumentError("there is no terminal to ask for confirmation: pass --yes")
        click.confirm("Go on?", abort=True)
    session.client.post("/swarm/init", {"ForceNewCluster": True, "Spec": {}})
    advice = Advice("This node is now the swarm's only manager", (advise_promoting(),))
    click.echo(f"{advice}.")


def _has_majority(client: Client, info: Json) -> bool:
    """Whether the swarm has several managers and a leader.  A single manager may always recover."""
    if NO_LEADER_WARNING in (info.get("Warnings") or ()):
        return False  # the read below would take ten seconds to fail
    try:
        nodes = client.list("/nodes")
    except ApiError:
        return False  # the daemon checks again before it recovers
    return sum(bool(node.get("ManagerStatus")) for node in nodes) > 1


def plan(info: Json) -> str:
    """Describe what the recovery will do; `info` is the `Swarm` part of `/info`."""
    other_managers = {
        node: manager_address
        for node, manager_address in _get_manager_addresses(info).items()
        if node != info["NodeID"]
    }
    lines = [
        f"The swarm continues with this node ({info['NodeAddr']}) as its only manager.",
        "Services, networks, secrets, configs and nodes stay as this node knows them.",
        "Containers keep running. Tasks of lost hosts are started elsewhere, unless their data is there.",
        "Those with data do not fail over by themselves: `swarmd status` then shows how to restore them.",
    ]
    if other_managers:
        lines += [
            "These nodes will no longer be managers:",
            *(f"  {address}  (node {node})" for node, address in other_managers.items()),
            "If they come back, they rejoin as workers; changes that only they know are lost.",
        ]
    return "\n".join(lines)


def _get_manager_addresses(info: Json) -> dict[str, str]:
    """Return the address of each manager that this node knows of, by its id."""
    return {manager["NodeID"]: manager["Addr"] for manager in info.get("RemoteManagers") or []}
