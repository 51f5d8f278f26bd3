"""The steps that bring a slot's data back, or give it up.  Pure."""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from swarmd.dispatcher.scheduler.lost_data import (
    RESTORE_LOST,
    choose_restore_command,
    describe_missed_mirrors,
    format_age,
    format_slots,
)
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.storage.operation import Backup
from swarmd.model.storage.slot_volumes import LeftCopy, SlotVolumes
from swarmd.ports import Timestamp
from swarmd.store.find import refer_to_node
from swarmd.store.losses import Slot, find_newest_copy
from swarmd.store.view import View

_LOSES_LATER_WRITES = "it loses the later writes"


def advise_restoring(
    view: View,
    slots: Sequence[Slot],
    now: Timestamp | None,
    *,
    condition: str = "",
    hides_names: bool = False,
) -> Advice:
    """The restores of slots that have lost their home.  The cause names the copies that they lack.

    `hides_names` is for a text that the users of all stacks see.  It leaves out the slots that need
    a command of their own.
    """
    copies = {slot: copy for slot in slots if (copy := find_newest_copy(view, slot))}
    by_command: dict[str, dict[Slot, Backup]] = {}
    for slot, copy in copies.items():
        by_command.setdefault(choose_restore_command(view, slot), {})[slot] = copy
    steps = [
        NextStep(
            _describe_restore(saved, now, hides_names=hides_names) + condition,
            tuple(shlex.split(command)),
            _LOSES_LATER_WRITES,
            loses_data=True,
        )
        for command, saved in by_command.items()
        if command == RESTORE_LOST or not hides_names
    ]
    remarks = list(describe_missed_mirrors(view, copies, now, hides_names=hides_names))
    if unsaved := [slot for slot in slots if slot not in copies]:
        subject = format_slots(unsaved, hides_names=hides_names)
        remarks.insert(0, f"{subject} {'has' if len(unsaved) == 1 else 'have'} no backup")
    return Advice("; ".join(remarks), steps)


def advise_restoring_copy(slot: Slot, copy: Backup, now: Timestamp) -> NextStep:
    """The restore of a slot whose home is up."""
    flags = ("--mirror",) if copy.is_mirror else ()
    return NextStep(
        _describe_restore({slot: copy}, now, hides_names=False),
        ("swarmd", "volume", "restore", *flags, format_slots([slot])),
        _LOSES_LATER_WRITES,
        loses_data=True,
    )


def advise_taking_mirror(subject: str, cost: str) -> NextStep:
    """The step that prefers the mirror's copy to what the home of a slot such as db.1 has."""
    args = ("swarmd", "volume", "restore", "--mirror", subject)
    return NextStep("go on from the mirror", args, cost, loses_data=True)


def advise_accepting(
    subject: str, purpose: str, cost: str = "it gives that data up, but deletes nothing"
) -> NextStep:
    """The step that accepts the loss of a slot such as db.1."""
    return NextStep(purpose, ("swarmd", "volume", "accept-loss", subject), cost, loses_data=True)


def list_returns(view: View, record: SlotVolumes, copies: Sequence[LeftCopy]) -> Iterator[NextStep]:
    """A step for each of these copies that a slot has left on a node which is still in the swarm."""
    for copy in copies:
        if node := view.node(copy.node_id):
            condition = "" if node.is_ready else ", once that is ready"
            yield NextStep(
                f"return to the data on {copy.hostname}{condition}",
                ("swarmd", "volume", "return", record.subject, refer_to_node(view, node)),
                "what was written since stays behind",
                loses_data=True,
            )


def _describe_restore(
    copies: Mapping[Slot, Backup], now: Timestamp | None, *, hides_names: bool
) -> str:
    kinds = sorted({copy.kind for copy in copies.values()})
    if len(copies) == 1:
        source = f"its {kinds[0]}"
    else:
        source = f"their {' and '.join(f'{kind}s' for kind in kinds)}, the oldest"
    age = format_age(min(copy.at for copy in copies.values()), now)
    return f"restore {format_slots(list(copies), hides_names=hides_names)} from {source} of {age}"
