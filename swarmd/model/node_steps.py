"""Builds the advice on how to change the swarm's members, or to recover its state.  It does no I/O.

Each function returns a `NextStep`, a remedy that is printed after an error.  They share parameters:

- `reference` names a node in a command.  It is a placeholder such as `NODE` if only the user knows
  the node.
- `host` is set if the command must run on another host than the one that the user has asked.  It
  may be a placeholder too.
- `condition` is a clause that begins with a comma, such as ", if it is lost for good".
"""

from swarmd.lib.advice import NextStep, chain_steps

LEAVING_COST = (
    "it removes the swarm's containers on that host, with their logs and anonymous volumes; named "
    "volumes and folders stay"
)


def advise_joining(host: str, condition: str = "", *, role: str = "worker") -> NextStep:
    """The step for a host that is in no swarm.  `host` is its name, or words such as "this host"."""
    show_command = NextStep(
        f"join {host} to the swarm again{condition}",
        ("swarmd", "swarm", "join-token", role),
        needs_administrator=True,
    )
    return chain_steps(show_command, NextStep(f"run the printed command on {host}"))


def advise_leaving(purpose: str, *, force: bool = False, host: str = "") -> NextStep:
    """The step by which a node leaves the swarm.

    Without `force`, the command fails on a manager, and on a node to which a replica is pinned.
    """
    flags = ("--force",) if force else ()
    args = ("swarmd", "swarm", "leave", *flags)
    return NextStep(purpose, args, LEAVING_COST, loses_data=True, host=host)


def advise_promoting(
    purpose: str = "add a manager, once `swarmd node ls` shows it as ready",
) -> NextStep:
    """The step that makes a manager of a node which the reader chooses."""
    return NextStep(purpose, ("swarmd", "node", "promote", "NODE"), needs_administrator=True)


def advise_demoting(reference: str, purpose: str) -> NextStep:
    """The step that makes a worker of a node.  It leaves a worker as it is."""
    return NextStep(purpose, ("swarmd", "node", "demote", reference), needs_administrator=True)


def advise_emptying(reference: str, purpose: str) -> NextStep:
    """The step that moves a node's tasks to other nodes, with their data."""
    return NextStep(purpose, ("swarmd", "node", "drain", "--move-data", reference))


def advise_removing(
    reference: str, name: str, condition: str = "", *, is_manager: bool = False, loss: str = ""
) -> NextStep:
    """The step that removes a node which is down.  `name` is the node's name in the text.

    `loss` says which data is given up.  If it is set, the removal is forced.  Otherwise the command
    refuses to give up data.
    """
    flags = ("--force",) if loss else ()
    removal = NextStep(
        f"remove {name}{condition}",
        ("swarmd", "node", "rm", *flags, reference),
        loss,
        loses_data=bool(loss),
        needs_administrator=True,
    )
    if not is_manager:
        return removal
    demotion = advise_demoting(reference, f"demote {name}{condition}")
    return chain_steps(demotion, removal._replace(purpose="remove it"))


def advise_readdressing(purpose: str, *, is_bound: bool = False, host: str = "") -> NextStep:
    """The step that gives a swarm's only node another address, and keeps its services and data.

    `is_bound` says that the node listens on one address only, which then has to change too.
    """
    args = ("swarmd", "swarm", "init", "--force-new-cluster", "--advertise-addr", "ADDRESS")
    flags = ("--listen-addr", "ADDRESS") if is_bound else ()
    return NextStep(purpose, (*args, *flags), host=host)


def advise_continuing_alone(purpose: str) -> NextStep:
    """The step for a manager that has lost the majority."""
    cost = "it loses the changes that only the other managers have"
    return NextStep(purpose, ("swarmd", "recover"), cost, loses_data=True, host="MANAGER")


def advise_restoring_swarm(purpose: str, *, host: str = "HOST") -> NextStep:
    """The step that restores the swarm's state from a file, on a host that is in no swarm."""
    cost = "it loses the later changes"
    return NextStep(purpose, ("swarmd", "restore", "FILE"), cost, loses_data=True, host=host)


#: The remedies for a swarm without a leader.
QUORUM_STEPS = (
    NextStep("start the managers that are off, and check the network to them"),
    advise_continuing_alone("let one manager continue alone, only if the others are lost for good"),
)
