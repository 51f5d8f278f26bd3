"""Finds the data that a slot has left behind on another node, before it was bound to its data."""

from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import home_label
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.store.entry import Change, PutSlotVolumes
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
    """Return whether the slot has no home, and is known to have lost nothing."""
    name, slot = split_slot(reference)
    label = home_label(name, slot or 1)
    record = view.slot_volumes().get(label)
    return bool(record and record.node_id and not record.left and label not in view.losses())


def give_up_left_data(view: View, reference: str) -> list[Change]:
    """Return the changes that end the question about the named slot's left data, if there is one."""
    record = find_left_data(view, reference)
    return [PutSlotVolumes(record=replace(record, left=()))] if record else []
