"""The advice for slots whose host is down or gone, or has only an old copy.  Pure.

It is safe to follow in its order: the restore comes first, and no later command undoes it.
"""

from collections.abc import Iterator, Mapping, Sequence

from swarmd.lib.golang import duration_text
from swarmd.lib.printable import quote_word
from swarmd.model.node import Availability, Node
from swarmd.model.settings import home_label
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Backup, Phase
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import (
    find_left_copies,
    find_returned_host,
    is_lost,
    locate_data,
)
from swarmd.store.find import refer_to_node
from swarmd.store.homes import homes_of
from swarmd.store.losses import (
    Slot,
    describe_unreachable_mirror,
    find_mirror_copy,
    find_mirror_node,
    find_newest_copy,
)
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

RESTORE_LOST = "swarmd volume restore --lost"


def advise_restore(
    view: View, slots: Sequence[Slot], now: Timestamp | None, *, hides_names: bool = False
) -> str:
    """How the slots get their data back and how old that is, or that they have no backup.

    Without `now` it gives a time instead of an age, for a text that is stored.  `hides_names` is for
    a text that the users of all stacks see; it leaves out the slots that need a command of their own.
    """
    copies = {slot: copy for slot in slots if (copy := find_newest_copy(view, slot))}
    by_command: dict[str, list[Slot]] = {RESTORE_LOST: []}
    for slot in copies:
        by_command.setdefault(choose_restore_command(view, slot), []).append(slot)
    parts = []
    for command, saved in by_command.items():
        if saved and (command == RESTORE_LOST or not hides_names):
            kinds = sorted({copies[slot].kind for slot in saved})
            several = f"their {' and '.join(f'{kind}s' for kind in kinds)}, the oldest"
            source = f"its {kinds[0]}" if len(saved) == 1 else several
            when = format_age(min(copies[slot].at for slot in saved), now)
            subject = format_slots(saved, hides_names=hides_names)
            parts.append(f"`{command}` restores {subject} from {source} of {when}")
    if unsaved := [slot for slot in slots if slot not in copies]:
        subject = format_slots(unsaved, hides_names=hides_names)
        parts.append(f"{subject} {'has' if len(unsaved) == 1 else 'have'} no backup")
    parts += describe_missed_mirrors(view, copies, now, hides_names=hides_names)
    if not hides_names:
        for slot in unsaved:
            if nodes := find_left_copies(view, slot):
                hosts = " and ".join(sorted(node.hostname for node in nodes))
                parts.append(f"an old copy of {format_slots([slot])} was left on {hosts}")
    return "; ".join(parts)


def describe_missed_mirrors(
    view: View, copies: Mapping[Slot, Backup], now: Timestamp | None, *, hides_names: bool
) -> Iterator[str]:
    """Yield a remark for each node that is away with a slot's newest copy."""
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


def advise_if_lost(
    view: View, slots: Sequence[Slot], now: Timestamp | None, *, hides_names: bool = False
) -> str:
    """`advise_restore` as a sentence on a host that may still return; empty without advice."""
    advice = advise_restore(view, slots, now, hides_names=hides_names)
    return advice and f"If the host is lost for good: {advice}"


def format_age(at: Timestamp, now: Timestamp | None) -> str:
    """`2h ago`; without `now` the time itself, for a text that is stored."""
    if now is None:
        return f"{rfc3339(at)[:19]}Z"
    return f"{duration_text(max(now - at, SECOND) // SECOND * SECOND)} ago"


def choose_restore_command(view: View, slot: Slot) -> str:
    """The command that restores this slot.

    `--lost` skips slots that are scaled away, and those that have new writes to lose.
    """
    service = view.service_named(slot[0])
    label = home_label(*slot)
    is_wanted = service is not None and slot[1] <= view.scaled_spec(service).replicas
    has_resumed = label in view.losses() and not is_lost(view, slot)
    if is_wanted and not has_resumed:
        return RESTORE_LOST
    copy = find_newest_copy(view, slot)
    flag = "--mirror " if copy and copy.is_mirror else ""
    return f"swarmd volume restore {flag}{slot[0]}.{slot[1]}"


def list_last_mirrors(view: View, node: Node) -> list[Mirror]:
    """The mirrors whose copy the node has, while their slot's home is down or gone."""
    return [
        mirror
        for mirror in view.mirrors().values()
        if (holder := find_mirror_node(view, mirror)) and holder.id == node.id
        if is_lost(view, (mirror.service, mirror.slot))
    ]


def summarize_loss(view: View, loss: Loss) -> str:
    """What has become of the slot, in a few words."""
    if loss.awaits_restore:
        return f"{loss.subject} waits for its restore, because its node was removed"
    if homes_of(view, loss.id):
        return f"{loss.subject} has started without the data that it had on {loss.hostname}"
    return f"{loss.subject} will start without the data that it had on {loss.hostname}"


def advise_on_loss(view: View, loss: Loss, now: Timestamp | None) -> str:
    """Advise how to recover the data or accept its loss.  Accepting undoes no recovery."""
    restore = _advise_recovery(view, loss, now)
    if loss.is_accepted:
        return restore
    return (
        f"{restore}. To go on without the lost data, run `swarmd volume accept-loss {loss.subject}`"
    )


def _advise_recovery(view: View, loss: Loss, now: Timestamp | None) -> str:
    """How to get the newest data that is left: the returned host's, a backup, or an old copy."""
    slot = (loss.service, loss.slot)
    if host := find_returned_host(view, loss):
        return f"{host.hostname} is back. To return to its data, {_advise_switch(view, loss, host)}"
    restore = advise_restore(view, [slot], now)
    copies = find_left_copies(view, slot)
    if find_newest_copy(view, slot) or not (copies and homes_of(view, loss.id)):
        return restore
    left_at = {node.id: left.at for node in copies if (left := node.home_changes.get(loss.id))}
    newest = max(copies, key=lambda node: left_at.get(node.id, 0))
    return f"{restore}. To use the copy on {newest.hostname}, {_advise_switch(view, loss, newest)}"


def _advise_switch(view: View, loss: Loss, target: Node) -> str:
    homes = homes_of(view, loss.id)
    names = {node.id: quote_word(refer_to_node(view, node)) for node in (target, *homes)}
    commands = [
        f"`swarmd node update --label-add {loss.id}=yes {names[target.id]}`",
        *(f"`swarmd node update --label-rm {loss.id} {names[home.id]}`" for home in homes),
    ]
    if target.spec.availability is not Availability.ACTIVE:
        commands.insert(0, f"`swarmd node update --availability active {names[target.id]}`")
    hosts = " and ".join(home.hostname for home in homes)
    return f"run {', then '.join(commands)}; what it has written since stays on {hosts}"


def describe_loss(view: View, loss: Loss, now: Timestamp | None) -> str:
    """Summarize the loss, and advise how to resolve it."""
    return f"{summarize_loss(view, loss)}: {advise_on_loss(view, loss, now)}"


def describe_old_home(view: View, spec: ServiceSpec, slot: int) -> str:
    """Why a sticky slot must not start, if its home has only an old copy; otherwise empty.

    The volumes may have moved while they belonged to a service of another name.
    """
    owner, number = home_slot(spec.labels, spec.name, slot)
    label = home_label(owner, number)
    for home, volumes in locate_data(view, spec, slot).old_at_home:
        name = home.hostname or home.id
        update = "swarmd node update"
        target = _find_last_target(view, volumes[0], number)
        place = target.hostname if target else "NODE, which the list of volumes shows"
        return (
            f"{owner}.{number} has its home on {name}, where volume {', '.join(volumes)} is an "
            f"old copy. The data went to {place}. To go there, run `{update} --label-add "
            f"{label}=yes {target.id if target else 'NODE'}`, then `{update} --label-rm {label} "
            f"{home.id}`. Only to give up all later writes, run "
            f"`{format_unmarking(volumes, home)}` instead"
        )
    return ""


def format_unmarking(volumes: Sequence[str], node: Node) -> str:
    """The command that lets tasks write to these old copies."""
    flags = " ".join(f"--label-rm {old_copy_label(name)}" for name in volumes)
    return f"swarmd node update {flags} {node.id}"


def _find_last_target(view: View, volume: str, slot: int) -> Node | None:
    """The node to which an operation last brought the volume, unless that copy is old too."""
    switches = [
        operation
        for operation in view.operations().values()
        if operation.action in (Action.MOVE, Action.RESTORE, Action.IMPORT)
        if (operation.phase, operation.slot) == (Phase.DONE, slot)
        if any(moved.name == volume for moved in operation.volumes)
    ]
    last = max(switches, key=lambda operation: operation.since, default=None)
    node = view.node(last.node_id) if last else None
    return node if node and volume not in node.old_copies else None
