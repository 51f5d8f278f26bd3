"""Implements `volume return` for a sticky slot, which lets a user choose a copy of its data.

A slot is one replica of a service. A sticky slot runs only on its home, the node that has its
volumes, which a node label marks. One write makes the chosen node the slot's only home. The write
changes node labels, so it needs the role `administer`.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.access.slots import check_slot
from swarmd.api.cluster import Call
from swarmd.api.extensions._left_data import find_left_data, give_up_left_data
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.message import Response
from swarmd.api.writes.node import put_spec
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.homes import evict_slots
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.data_steps import (
    advise_accepting,
    advise_choosing,
    advise_readying,
)
from swarmd.dispatcher.scheduler.lost_data import advise_recovering
from swarmd.dispatcher.scheduler.misplaced_data import advise_on_data_wait, advise_on_doubt
from swarmd.errors import (
    InvalidArgumentError,
    NotPermittedError,
    PreconditionError,
    UnavailableError,
)
from swarmd.lib.advice import NextStep, merge_steps, name_administrator
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.ports import Timestamp
from swarmd.ports.engine import Volume
from swarmd.store.data_location import Contest, whereabouts
from swarmd.store.entry import Change
from swarmd.store.find import find_node
from swarmd.store.homes import homes_of
from swarmd.store.view import View
from swarmd.store.volume_records import list_home_volumes
from swarmd.store.volume_requests import unmark_named_copies
from swarmd.volumes.lookups import name_of, sharers
from swarmd.volumes.slots import find_slot, list_placed_members

_LIST_COPIES = NextStep("see where its copies are", ("swarmd", "volume", "ls"))


async def choose_copy(volumes: VolumeHandlers | None, call: Call) -> Response:
    """Let a sticky slot go on with a node's copy, and respond with its new and former nodes."""
    reference = call.request.params["id"]
    check_slot(call.view, call.rights, reference)
    left = find_left_data(call.view, reference)
    only_left = left.left[0].node_id if left and len(left.left) == 1 else ""
    node_reference = call.request.query.get("node", "") or only_left

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service, slot, node = _find_choice(view, reference, node_reference)
        label = home_label(service.name, slot)
        if homes_of(view, label) == [node] and not any(_list_advised_steps(view, service, slot)):
            return ()
        if not call.rights.is_root:
            raise _refuse_role(view, f"{service.name}.{slot}", node)
        _check_volumes(view, service, slot, node, inventory, left)
        return [*_make_only_home(view, label, node, now), *give_up_left_data(view, reference)]

    view = call.view
    service, slot, node = _find_choice(view, reference, node_reference)
    homes = homes_of(view, home_label(service.name, slot))
    answer = {
        "Slot": left.subject if left else f"{service.name}.{slot}",
        "NodeID": node.id,
        "Hostname": node.hostname,
        "FormerHostname": " and ".join(home.hostname for home in homes if home.id != node.id),
        "Volumes": [
            volume.name for volume in list_home_volumes(view, view.bound_spec(service), slot, node)
        ],
    }
    inventory = await volumes.collect() if volumes else {}
    await call.write(decide)
    return respond.json(answer)


def _refuse_role(view: View, subject: str, node: Node) -> NotPermittedError:
    cause = f"{subject} is sticky, and choosing its copy needs the role administer"
    purpose = f"go on with the copy on {name_of(node)}"
    step = advise_choosing(view, subject, node, purpose, "what only other nodes have stays behind")
    return NotPermittedError(cause).with_steps(*name_administrator([step]))


def _find_choice(view: View, reference: str, node_reference: str) -> tuple[Service, int, Node]:
    """Return the service, the slot, and the node on which it can go on.  Raises SwarmError."""
    service, slot = find_slot(view, reference)
    subject = f"{service.name}.{slot}"
    advised = merge_steps(_list_advised_steps(view, service, slot))
    if not node_reference:
        cause = f"{reference} is sticky, so name the node whose copy it goes on with"
        raise InvalidArgumentError(cause).with_steps(*(advised or [_LIST_COPIES]))
    node = find_node(view, node_reference)
    for operation in view.open_operations().values():
        if operation.subject == subject and operation.is_under_way:
            raise PreconditionError(f"the {operation.title} has not ended yet").with_steps(
                NextStep("wait until it has ended"),
                NextStep("end it now", ("swarmd", "volume", "cancel", subject)),
            )
    stay_step = advise_choosing(view, subject, node, "stay")
    if homes_of(view, home_label(service.name, slot)) != [node]:
        _check_node(view, service, slot, node)
    elif advised and all(step.args != stay_step.args for step in advised):
        # The node is the only home already, but `status` does not advise staying on it.  To
        # confirm it could only declare an empty volume to be the slot's data.
        raise PreconditionError(f"{subject} is on {name_of(node)} already").with_steps(*advised)
    return service, slot, node


def _list_advised_steps(view: View, service: Service, slot: int) -> Iterator[NextStep]:
    """Yield the steps that `status` advises for the slot's data."""
    if loss := view.losses().get(home_label(service.name, slot)):
        yield from advise_recovering(view, loss, None).steps
    for spec in map(view.bound_spec, sharers(view, service, slot)):
        if advice := advise_on_doubt(view, spec, slot) or advise_on_data_wait(view, spec, slot):
            yield from advice.steps


def _check_node(view: View, service: Service, slot: int, node: Node) -> None:
    """Raise PreconditionError if the slot would stop, only to wait for that node."""
    cause = f"{service.name}.{slot} cannot run on {name_of(node)}"
    if not node.is_ready:
        raise PreconditionError(f"{cause} yet").with_steps(advise_readying(view, node))
    for member in list_placed_members(view, service, slot):
        for constraint in view.spec(member).constraints:
            if not matches([constraint], node):
                args = ("swarmd", "service", "update", "--constraint-rm", constraint, member.name)
                raise PreconditionError(f"{cause}, which does not meet {constraint}").with_steps(
                    NextStep("drop that constraint", args)
                )


def _check_volumes(
    view: View,
    service: Service,
    slot: int,
    node: Node,
    inventory: Mapping[NodeID, Sequence[Volume]],
    left: SlotVolumes | None,
) -> None:
    """Raise SwarmError unless the node has the slot's volumes, which a prune may have removed.

    The check is skipped in two cases. If the node is the slot's only home already, the slot keeps
    whatever is there. If the node is a claimant, which remembers being the home, its volumes are
    checked anyway before a task starts: each must carry the expected marker on disk (its stamp).
    """
    label = home_label(service.name, slot)
    location = whereabouts(view, label)
    if location.homes == [node] or node is location.claimant:
        return
    if node.id not in inventory:
        raise UnavailableError(f"{name_of(node)} has not listed its volumes: try again")
    present_names = {volume.name for volume in inventory[node.id]}
    home_volumes = list_home_volumes(view, view.bound_spec(service), slot, node)
    # If some volumes have a record, those without one have never been written to.
    needed = [volume for volume in home_volumes if volume.record] or home_volumes
    if missing := [volume.name for volume in needed if volume.name not in present_names]:
        subject = f"{service.name}.{slot}"
        choice = advise_choosing(view, subject, node, "go there")
        advised = merge_steps(_list_advised_steps(view, service, slot))
        others = [step for step in advised if step.args != choice.args]
        if left and not others:
            others = [advise_accepting(left.subject, "stay where it is")]
        raise PreconditionError(
            f"{name_of(node)} has no volume {missing[0]}, so {subject} would start empty there"
        ).with_steps(*(others or [_LIST_COPIES]))


def _make_only_home(view: View, label: str, node: Node, now: Timestamp) -> list[Change]:
    """Give the node the slot's home label, and take the label from all other nodes.

    If the node is the only one that claims to be the home, it gets no label here. The leader then
    acts on the claim, and so accepts only volumes with the expected stamp.
    """
    write = Transaction(view, now)
    location = whereabouts(view, label)
    if node is not location.claimant or isinstance(location, Contest):
        # Only a changed value counts as a user's choice, so a label that is "yes" becomes "anyway".
        text = "anyway" if node.homes.get(label) == "yes" else "yes"
        labels = unmark_named_copies(view, node, {**node.spec.labels, label: text})
        write.add(put_spec(view, node, replace(node.spec, labels=labels), now))
    for home in location.homes:
        if home.id != node.id:
            labels = {key: text for key, text in home.spec.labels.items() if key != label}
            write.add(put_spec(write.view, home, replace(home.spec, labels=labels), now))
            write.add(evict_slots(write.view, home, [label], now))
    return write.changes
