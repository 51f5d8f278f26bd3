"""Builds the advice with which a user chooses a copy of a slot's data, or gives one up.

A *slot* is one replica of a service, and its *home* is the node with its data.  A `subject` is a
slot's name, such as db.1.  Each `NextStep` is one suggestion in a message, usually with a command.
This module does no I/O.
"""

from collections.abc import Iterator, Sequence

from swarmd.lib.advice import NextStep
from swarmd.model.node import Availability, Node, NodeState
from swarmd.model.node_steps import advise_joining
from swarmd.model.settings import STICKY, is_sticky
from swarmd.model.storage.slot_volumes import LeftCopy, SlotVolumes
from swarmd.store.find import refer_to_node
from swarmd.store.view import View


def advise_accepting(
    subject: str, purpose: str, cost: str = "it gives that data up, but deletes nothing"
) -> NextStep:
    """The step that accepts the loss of a slot's data."""
    return NextStep(purpose, ("swarmd", "volume", "accept-loss", subject), cost, loses_data=True)


def advise_starting_empty(subject: str, host: str) -> NextStep:
    """The step that starts a slot without the data on its home, which is down."""
    return advise_accepting(
        subject,
        f"start {subject} empty on another host, if {host} is lost for good",
        f"its data stays on {host}, and so does its task if that host is only cut off",
    )


def advise_unbinding(service: str) -> NextStep:
    """The step for a service that stays with a volume which it can do without."""
    return NextStep(
        f"let {service} always start on any host, if its volume is only a cache",
        ("swarmd", "service", "update", "--detach", "--label-add", f"{STICKY}=no", service),
        "it starts there empty; put the label into its file too",
        loses_data=True,
    )


def advise_taking_mirror(subject: str, cost: str) -> NextStep:
    """The step that prefers the mirror's copy to what the slot's home has."""
    args = ("swarmd", "volume", "restore", "--mirror", subject)
    return NextStep("go on from the mirror", args, cost, loses_data=True)


def advise_taking_backup(subject: str) -> NextStep:
    """The step that prefers the last backup to what the slot's home has."""
    args = ("swarmd", "volume", "restore", subject)
    return NextStep(
        "restore it from its backup", args, "it loses the later writes", loses_data=True
    )


def advise_former_name(service: str) -> NextStep:
    """Return the step for data whose backups were made under the name of a removed service."""
    return NextStep(f"deploy it as {service} again, so that you can restore it")


def advise_choosing(view: View, subject: str, node: Node, purpose: str, loss: str = "") -> NextStep:
    """Return the step that lets a slot go on with the node's copy of its data.

    `loss` says what the user gives up by that choice.  If the slot is pinned to a home, the step
    changes node labels, which only an administrator may do.
    """
    args = ("swarmd", "volume", "return", subject, refer_to_node(view, node))
    service = view.service_named(subject.rpartition(".")[0])
    has_home = service is None or is_sticky(view.bound_spec(service).labels)
    return NextStep(purpose, args, loss, loses_data=bool(loss), needs_administrator=has_home)


def list_ways_to(
    view: View, subject: str, node: Node, purpose: str, loss: str = ""
) -> tuple[NextStep, ...]:
    """Return the steps that let a slot go on with the copy on another node than its own.

    The last step is the result of `advise_choosing`.  If the node is not ready, a step that makes
    it ready comes first.
    """
    if node.is_ready:
        return (advise_choosing(view, subject, node, purpose, loss),)
    choice = advise_choosing(view, subject, node, f"{purpose}, once that is ready", loss)
    return advise_readying(view, node), choice


def list_returns(view: View, record: SlotVolumes, copies: Sequence[LeftCopy]) -> Iterator[NextStep]:
    """The steps to each of these copies that a slot has left on a node which is still in the swarm."""
    for copy in copies:
        if node := view.node(copy.node_id):
            purpose = f"return to the data on {copy.hostname}"
            loss = "what was written since stays behind"
            yield from list_ways_to(view, record.subject, node, purpose, loss)


def advise_readying(view: View, node: Node) -> NextStep:
    """Return the step that makes a node take tasks again, if it is down, drained or paused."""
    if node.status.state is NodeState.DOWN or node.spec.availability is Availability.ACTIVE:
        return advise_reaching(node)
    args = ("swarmd", "node", "update", "--availability", "active", refer_to_node(view, node))
    return NextStep(f"let {node.hostname or node.id} take tasks again", args)


def advise_reaching(node: Node) -> NextStep:
    """The step for a node that does not answer, or whose engine does not."""
    name = node.hostname or node.id
    if node.status.has_left:
        return advise_joining(name)
    if node.status.state is NodeState.DOWN:
        return NextStep(f"start {name} again, or mend its network")
    if not node.status.engine_reachable:
        return NextStep(f"start Docker on {name} again")
    return NextStep(f"wait until {name} is ready")
