"""Lets a user return a slot to data that the slot has left behind on another node.

A slot is one replica of a service. Unless it is sticky (bound to its node), a slot may start on
another node, while its volumes stay on the former one. `SlotVolumes.left` lists such copies.
"""

import shlex
from collections.abc import Mapping, Sequence
from itertools import takewhile

from swarmd.api import respond
from swarmd.api.access.slots import check_slot
from swarmd.api.cluster import Call
from swarmd.api.extensions._chosen_copy import choose_copy
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.message import Response
from swarmd.dispatcher.control.slots import new_task
from swarmd.dispatcher.scheduler.data_steps import advise_accepting, advise_readying, list_returns
from swarmd.dispatcher.scheduler.filters import Needs, candidate, first_no, own_counts, pipeline
from swarmd.dispatcher.scheduler.local_volumes import follows_volumes
from swarmd.errors import InvalidArgumentError, NotFoundError, PreconditionError, UnavailableError
from swarmd.lib.advice import NextStep
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_sticky
from swarmd.model.storage.slot_volumes import LeftCopy, SlotVolumes
from swarmd.ports import Timestamp
from swarmd.ports.engine import Volume
from swarmd.store.entry import Change, PutSlotVolumes
from swarmd.store.find import find_node
from swarmd.store.view import View
from swarmd.volumes.slots import split_slot


def find_left_data(view: View, reference: str) -> SlotVolumes | None:
    """Return the record of the named slot if that slot has left data behind, or else None.

    `reference` may also name a service that has one such slot. Raises InvalidArgumentError if the
    service has several.
    """
    name, slot = split_slot(reference)
    if slot:
        record = view.slot_volumes().get(home_label(name, slot))
        return record if record and record.left else None
    records = [
        record for record in view.slot_volumes().values() if record.service == name and record.left
    ]
    if len(records) > 1:
        example = min(records, key=lambda record: record.slot).subject
        raise InvalidArgumentError(
            f"{len(records)} slots of {name} have left data behind: name one, such as {example}"
        )
    return records[0] if records else None


def is_with_its_volumes(view: View, reference: str) -> bool:
    """Return whether the slot is not sticky, and is known to have lost nothing."""
    name, slot = split_slot(reference)
    label = home_label(name, slot or 1)
    record = view.slot_volumes().get(label)
    return bool(record and record.node_id and not record.left and label not in view.losses())


async def return_to_data(volumes: VolumeHandlers | None, call: Call) -> Response:
    """Send a slot back to data that it has left, and respond with its new and former nodes."""
    reference = call.request.params["id"]
    node_reference = call.request.query.get("node", "")
    check_slot(call.view, call.rights, reference)
    service_name, _ = split_slot(reference)
    service = call.view.service_named(service_name)
    if service and is_sticky(call.view.spec(service).labels):
        return await choose_copy(volumes, call)

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        record, copy = _choose_copy(view, reference, node_reference, now)
        _check_volumes(record, copy, inventory)
        return [PutSlotVolumes(record=record.return_to(copy, now))]

    now = await call.time()
    record, copy = _choose_copy(call.view, reference, node_reference, now)
    inventory = await volumes.collect() if volumes else {}
    await call.write(decide)
    return respond.json(
        {
            "Slot": record.subject,
            "NodeID": copy.node_id,
            "Hostname": copy.hostname,
            "FormerHostname": record.hostname,
            "Volumes": copy.names,
        }
    )


def _choose_copy(
    view: View, reference: str, node_reference: str, now: Timestamp
) -> tuple[SlotVolumes, LeftCopy]:
    """Return the slot's record, and the copy to which it can return now.  Raises SwarmError."""
    name, _ = split_slot(reference)
    service = view.service_named(name)
    if service is None:
        raise NotFoundError("service", name)
    record = find_left_data(view, reference)
    if record is None or not follows_volumes(view.spec(service)):
        raise PreconditionError(f"{reference} has left no data behind").with_steps(
            NextStep("see where its volumes are", ("swarmd", "volume", "ls"))
        )
    copies = record.left
    hosts = " and ".join(copy.hostname for copy in copies)
    if node_reference:
        node_id = find_node(view, node_reference).id
        copies = tuple(copy for copy in copies if copy.node_id == node_id)
    if len(copies) != 1:
        raise InvalidArgumentError(
            f"{record.subject} has left data on {hosts}: name such a node"
        ).with_steps(*list_returns(view, record, record.left))
    node = view.node(copies[0].node_id)
    if node is None:
        raise PreconditionError(
            f"the node {copies[0].hostname} was removed. If its host has joined again, send "
            f"{name} there with a constraint"
        )
    _check_node(view, service, record, node, now)
    return record, copies[0]


def _check_node(
    view: View, service: Service, record: SlotVolumes, node: Node, now: Timestamp
) -> None:
    """Raise PreconditionError unless the node would take the slot's next task."""
    if not node.is_ready:
        cause = f"{record.subject} cannot run on {node.hostname} yet"
        raise PreconditionError(cause).with_steps(advise_readying(view, node))
    task = new_task(view, service, now, slot=record.slot)
    service_task_count = own_counts(view, service.id).get(node.id, 0)
    target = candidate(view, node, Needs.of(view.spec_of(task)), own=service_task_count)
    filters = pipeline(view, task)
    refusing_index = first_no(filters, target)
    if refusing_index is None:
        return
    refusal = filters[refusing_index].tell(target)
    cause = f"{record.subject} cannot return yet. {node.hostname}: {refusal.text}"
    first_command = takewhile(lambda word: word != "&&", shlex.split(refusal.remedy))
    raise PreconditionError(cause).with_steps(NextStep("change that first", tuple(first_command)))


def _check_volumes(
    record: SlotVolumes, copy: LeftCopy, inventory: Mapping[NodeID, Sequence[Volume]]
) -> None:
    """Raise SwarmError unless the node still has the copy: a prune may have removed it."""
    if copy.node_id not in inventory:
        raise UnavailableError(f"{copy.hostname} has not listed its volumes: try again")
    present = {volume.name for volume in inventory[copy.node_id]}
    if missing := [name for name in copy.names if name not in present]:
        raise PreconditionError(
            f"{copy.hostname} no longer has the volume {missing[0]}, so {record.subject} would "
            "start empty there"
        ).with_steps(advise_accepting(record.subject, "stay where it is"))
