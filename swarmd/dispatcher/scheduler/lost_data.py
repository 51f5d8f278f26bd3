"""Builds the advice for slots whose data is on a host that is down or gone, or is outdated.

A *slot* is one replica of a service, and its *home* is the node with its data.  A *mirror* is a
copy that a second node keeps up to date.  An *old copy* is a volume that stayed behind when its
data moved to another node.

The steps of the advice are safe to follow in their order: the restore comes first, and no later
command undoes it.  This module does no I/O.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from swarmd.dispatcher.scheduler.data_steps import (
    advise_accepting,
    advise_choosing,
    advise_former_name,
    advise_reaching,
    list_ways_to,
)
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.golang import duration_text
from swarmd.model.node import Node, NodeState
from swarmd.model.node_steps import advise_joining
from swarmd.model.settings import home_label, home_service
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Backup, Phase
from swarmd.model.storage.storage_steps import advise_restoring_lost
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import (
    find_left_copies,
    find_returned_host,
    is_lost,
    locate_data,
)
from swarmd.store.homes import homes_of
from swarmd.store.losses import (
    Slot,
    describe_unreachable_mirror,
    find_last_backup,
    find_mirror_copy,
    find_mirror_node,
    find_newest_copy,
)
from swarmd.store.marks import with_name
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

_RESTORE_LOST = tuple(advise_restoring_lost("restore them").args)
RESTORE_LOST = shlex.join(_RESTORE_LOST)
_LOSES_LATER_WRITES = "it loses the later writes"


def advise_restoring(
    view: View,
    slots: Sequence[Slot],
    now: Timestamp | None,
    *,
    condition: str = "",
    hides_names: bool = False,
) -> Advice:
    """Advise restoring slots that have lost their home.  The cause names the copies they lack.

    Without `now`, the advice gives times instead of ages, for a text that is stored. `hides_names`
    is for a text that the users of all stacks see. It counts the slots instead of naming them, and
    leaves out those that need a command of their own.
    """
    copies = {slot: copy for slot in slots if (copy := find_newest_copy(view, slot))}
    by_command: dict[tuple[str, ...], dict[Slot, Backup]] = {_RESTORE_LOST: {}}
    for slot, copy in copies.items():
        by_command.setdefault(_choose_restore_args(view, slot), {})[slot] = copy
    steps = [
        NextStep(
            _describe_restore(saved, now, hides_names=hides_names) + condition,
            args,
            _LOSES_LATER_WRITES,
            loses_data=True,
        )
        for args, saved in by_command.items()
        if saved and (args == _RESTORE_LOST or not hides_names)
    ]
    remarks = []
    if unsaved := [slot for slot in slots if slot not in copies]:
        subject = format_slots(unsaved, hides_names=hides_names)
        remarks.append(f"{subject} {'has' if len(unsaved) == 1 else 'have'} no backup")
    remarks += _describe_missed_mirrors(view, copies, now, hides_names=hides_names)
    if not hides_names:
        for slot in unsaved:
            if nodes := find_left_copies(view, slot):
                hosts = " and ".join(sorted(node.hostname for node in nodes))
                remarks.append(f"an old copy of {format_slots([slot])} was left on {hosts}")
    return Advice("; ".join(remarks), steps)


def advise_restore(
    view: View, slots: Sequence[Slot], now: Timestamp | None, *, hides_names: bool = False
) -> str:
    """Return the result of `advise_restoring` as text."""
    return str(advise_restoring(view, slots, now, hides_names=hides_names))


def advise_if_lost(
    view: View, slots: Sequence[Slot], now: Timestamp | None, *, hides_names: bool = False
) -> str:
    """Return the advice to restore as text, for a host that may still return.  It may be empty."""
    condition = ", if the host is lost for good"
    return str(advise_restoring(view, slots, now, condition=condition, hides_names=hides_names))


def advise_restoring_copy(slot: Slot, copy: Backup, now: Timestamp | None) -> NextStep:
    """Return the step that restores a slot whose home is up."""
    return NextStep(
        _describe_restore({slot: copy}, now, hides_names=False),
        _build_restore_args(slot, copy),
        _LOSES_LATER_WRITES,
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


def _describe_missed_mirrors(
    view: View, copies: Mapping[Slot, Backup], now: Timestamp | None, *, hides_names: bool
) -> Iterator[str]:
    """Yield a remark for each unreachable node whose mirror has a slot's newest copy."""
    by_place: dict[str, dict[Slot, Timestamp]] = {}
    for slot, chosen in copies.items():
        place = describe_unreachable_mirror(view, slot)
        mirrored = find_mirror_copy(view, slot)
        if place and mirrored and mirrored.at >= chosen.at:
            by_place.setdefault(place, {})[slot] = mirrored.at
    for place, times in by_place.items():
        subject = format_slots(list(times), hides_names=hides_names)
        when = format_age(min(times.values()), now)
        yield (
            f"the newest copy of {subject} is the mirror of {when} on {place}, so first bring that "
            "back if you can"
        )


def format_slots(slots: Sequence[Slot], *, hides_names: bool = False) -> str:
    """Name the slots, or only count them for a text that the users of all stacks see."""
    if hides_names:
        return "1 replica" if len(slots) == 1 else f"{len(slots)} replicas"
    return ", ".join(f"{service}.{number}" for service, number in slots)


def format_age(at: Timestamp, now: Timestamp | None) -> str:
    """Return an age such as `2h ago`.  Without `now`, return the time, for a text that is stored."""
    if now is None:
        return f"{rfc3339(at)[:19]}Z"
    whole_seconds = max(now - at, SECOND) // SECOND
    return f"{duration_text(whole_seconds * SECOND)} ago"


def choose_restore_command(view: View, slot: Slot) -> str:
    """Return the command that restores this slot."""
    return shlex.join(_choose_restore_args(view, slot))


def _choose_restore_args(view: View, slot: Slot) -> tuple[str, ...]:
    """Prefer the command for all lost slots.

    `--lost` skips slots that are scaled away, and those that have new writes to lose.
    """
    service_name, number = slot
    service = view.service_named(service_name)
    label = home_label(*slot)
    is_within_replicas = service is not None and number <= view.scaled_spec(service).replicas
    has_resumed = label in view.losses() and not is_lost(view, slot)
    if is_within_replicas and not has_resumed:
        return _RESTORE_LOST
    return _build_restore_args(slot, find_newest_copy(view, slot))


def _build_restore_args(slot: Slot, copy: Backup | None) -> tuple[str, ...]:
    flags = ("--mirror",) if copy and copy.is_mirror else ()
    return ("swarmd", "volume", "restore", *flags, format_slots([slot]))


def list_last_mirrors(view: View, node: Node) -> list[Mirror]:
    """Return the mirrors whose copy is on the node, and whose slot's home is down or gone."""
    return [
        mirror
        for mirror in view.mirrors().values()
        if (holder := find_mirror_node(view, mirror)) and holder.id == node.id
        if is_lost(view, (mirror.service, mirror.slot))
    ]


def summarize_loss(view: View, loss: Loss) -> str:
    """Say in a few words what has become of the slot."""
    if loss.awaits_restore:
        return f"{loss.subject} waits for its restore, because its node was removed"
    if homes_of(view, loss.id):
        return f"{loss.subject} has started without the data that it had on {loss.hostname}"
    return f"{loss.subject} will start without the data that it had on {loss.hostname}"


def advise_recovering(view: View, loss: Loss, now: Timestamp | None) -> Advice:
    """Advise how to recover the data, or accept its loss.  Accepting undoes no recovery."""
    cause, steps = _advise_on_newest_data(view, loss, now)
    if loss.is_accepted:
        return Advice(cause, steps)
    accept = advise_accepting(loss.subject, "go on without the lost data")
    return Advice(cause, (*_advise_rejoining(view, loss), *steps, accept))


def _advise_rejoining(view: View, loss: Loss) -> Iterator[NextStep]:
    """Yield the step that joins the host with the lost data again, unless it is in the swarm."""
    is_member = view.node(loss.node_id) or any(view.nodes_marked(with_name(loss.hostname)))
    if loss.is_first and not is_member:
        yield advise_joining(loss.hostname, ", if that host still has the data")


def _advise_on_newest_data(view: View, loss: Loss, now: Timestamp | None) -> Advice:
    """Advise how to get the newest data left: on the returned host, in a backup or an old copy."""
    slot = (loss.service, loss.slot)
    homes = " and ".join(home.hostname for home in homes_of(view, loss.id))
    cost = f"what it has written since stays on {homes}" if homes else _LOSES_LATER_WRITES
    if host := find_returned_host(view, loss):
        steps = list_ways_to(
            view, loss.subject, host, f"return to the data on {host.hostname}", cost
        )
        return Advice(f"{host.hostname} is back", steps)
    restore = advise_restoring(view, [slot], now)
    copies = find_left_copies(view, slot)
    if find_newest_copy(view, slot):
        return Advice(restore.cause, (*_prepare_restore(view, loss), *restore.steps))
    if not copies:
        return restore
    left_at = {node.id: left.at for node in copies if (left := node.home_changes.get(loss.id))}
    newest = max(copies, key=lambda node: left_at.get(node.id, 0))
    steps = list_ways_to(view, loss.subject, newest, f"use the copy on {newest.hostname}", cost)
    return Advice(restore.cause, steps)


def _prepare_restore(view: View, loss: Loss) -> Iterator[NextStep]:
    """Yield what has to happen before a restore gets the newest copy."""
    slot = (loss.service, loss.slot)
    mirror = view.mirrors().get(loss.id)
    node = find_mirror_node(view, mirror) if mirror else None
    copy = find_mirror_copy(view, slot)
    backup = find_last_backup(view, slot)
    is_newest = copy is not None and not (backup and backup.at > copy.at)
    if node and is_newest and node.status.state is NodeState.DOWN:
        yield advise_reaching(node)
    if view.service_named(loss.service) is None:
        yield advise_former_name(loss.service)


def advise_on_loss(view: View, loss: Loss, now: Timestamp | None) -> str:
    """Return the result of `advise_recovering` as text."""
    return str(advise_recovering(view, loss, now))


def explain_loss(view: View, loss: Loss, now: Timestamp | None) -> Advice:
    """Summarize the loss, and advise how to resolve it."""
    remarks, steps = advise_recovering(view, loss, now)
    return Advice(". ".join(filter(None, (summarize_loss(view, loss), remarks))), steps)


def describe_loss(view: View, loss: Loss, now: Timestamp | None) -> str:
    """Return the result of `explain_loss` as text."""
    return f"{summarize_loss(view, loss)}. {advise_on_loss(view, loss, now)}"


def advise_on_old_home(view: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Say why a sticky slot must not start if its home has only an old copy, and what to do.

    The volumes may have moved while they belonged to a service of another name.
    """
    owner, number = home_slot(spec.labels, spec.name, slot)
    subject = f"{owner}.{number}"
    for home, volumes in locate_data(view, spec, slot).old_at_home:
        name = home.hostname or home.id
        cause = (
            f"{subject} has its home on {name}, where volume {', '.join(volumes)} is an old copy"
        )
        stay_step = advise_choosing(view, subject, home, f"stay on {name}", _LOSES_LATER_WRITES)
        if target := _find_last_target(view, volumes[0], number):
            move_steps = list_ways_to(view, subject, target, f"go to the data on {target.hostname}")
            return Advice(cause, (*move_steps, stay_step))
        search_step = NextStep("see which node has the current copy", ("swarmd", "volume", "ls"))
        return Advice(cause, (search_step, stay_step))
    return None


def format_home_slot(label: str) -> str:
    """Return the name of the slot with this home label, such as db.1."""
    return f"{home_service(label)}.{label.rpartition('.')[2]}"


def format_unmarking(volumes: Sequence[str], node: Node, reference: str = "") -> str:
    """Return the command that lets tasks write to these old copies.

    `volume return` cannot do that, since the copies belong to another slot than the task's.
    """
    flags = (word for name in volumes for word in ("--label-rm", old_copy_label(name)))
    return shlex.join(("swarmd", "node", "update", *flags, reference or node.id))


def _find_last_target(view: View, volume: str, slot: int) -> Node | None:
    """Return the node to which an operation last brought the volume, unless that copy is old."""
    transfers = [
        operation
        for operation in view.operations().values()
        if operation.action in (Action.MOVE, Action.RESTORE, Action.IMPORT)
        if (operation.phase, operation.slot) == (Phase.DONE, slot)
        if any(moved.name == volume for moved in operation.volumes)
    ]
    last = max(transfers, key=lambda operation: operation.since, default=None)
    node = view.node(last.node_id) if last else None
    return node if node and volume not in node.old_copies else None
