"""`swarmd recover`: continues with this manager after the majority is lost."""

import sys

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.format.tables import Json
from swarmd.client.http import ApiError, Client
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.wire.errors import IS_REMOVED, NO_LEADER_WARNING, NOT_LOST


@command("recover")
@switch("-y", "--yes", text="Do not prompt for confirmation")
def recover(session: Session, args: list[str], *, yes: bool) -> None:
    """Recover the swarm on this manager when half of the managers or more are lost.

    Like 'swarm init --force-new-cluster', but shows what it will do and asks for confirmation.
    """
    del args
    session.pin_host()
    info = session.client.get("/info")["Swarm"]
    if info.get("LocalNodeState") == "locked":
        raise PreconditionError(
            "this manager is locked: unlock it first with 'swarmd swarm unlock', then check "
            "whether more than half of the managers are still lost. A manager that is not locked "
            "shows the key with 'swarmd swarm unlock-key'. Only if all are locked and the key is "
            "lost, restore a backup with 'swarmd restore FILE' on a host that is not in a swarm"
        )
    if not info.get("NodeID"):
        raise PreconditionError(
            "this node is not in a swarm: run this on a remaining manager. If there is none, "
            "restore a backup with 'swarmd restore FILE'"
        )
    if info.get("Error") == IS_REMOVED:
        raise PreconditionError(IS_REMOVED)
    if not info.get("ControlAvailable") and info["NodeID"] not in _get_manager_addresses(info):
        raise PreconditionError(
            "this node is a worker, which does not know the swarm's services: run this on a "
            "remaining manager. If there is none, restore a backup with 'swarmd restore FILE' on "
            "a host that is not in a swarm"
        )
    if _has_majority(session.client, info):
        raise PreconditionError(NOT_LOST)
    click.echo(plan(info))
    if not yes:
        if not sys.stdin.isatty():
            raise InvalidArgumentError("there is no terminal to ask for confirmation: pass --yes")
        click.confirm("Go on?", abort=True)
    session.client.post("/swarm/init", {"ForceNewCluster": True, "Spec": {}})
    click.echo(
        "This node is now the swarm's only manager. To add managers, run 'swarmd node promote "
        "NODE' when 'swarmd node ls' shows them as ready."
    )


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
    others = {
        node: at for node, at in _get_manager_addresses(info).items() if node != info["NodeID"]
    }
    lines = [
        f"The swarm continues with this node ({info['NodeAddr']}) as its only manager.",
        "Services, networks, secrets, configs and nodes stay as this node knows them.",
        "Containers keep running. Tasks of lost hosts are started elsewhere.",
    ]
    if others:
        lines += [
            "These nodes will no longer be managers:",
            *(f"  {address}  (node {node})" for node, address in others.items()),
            "If they come back, they rejoin as workers; changes that only they know are lost.",
        ]
    return "\n".join(lines)


def _get_manager_addresses(info: Json) -> dict[str, str]:
    """Return the address of each manager that this node knows of, by its id."""
    return {manager["NodeID"]: manager["Addr"] for manager in info.get("RemoteManagers") or []}
