"""Why the records of a slot's volumes forbid its start, and how a person decides.  Pure."""

from swarmd.dispatcher.scheduler.lost_data import format_age
from swarmd.model.node import Node
from swarmd.model.settings import home_label
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import Verdict, locate_data
from swarmd.store.homes import homes_of
from swarmd.store.losses import Slot, find_newest_copy, find_saved_slot
from swarmd.store.view import View
from swarmd.store.volume_records import (
    list_own_volumes,
    make_home_label,
)

_UPDATE = "swarmd node update"


def _name(node: Node) -> str:
    return node.hostname or node.id


def format_confirmation(label: str, home: Node) -> str:
    """The command that lets a slot go on with whatever its home has: any new value decides."""
    value = "yes" if home.homes[label] == "anyway" else "anyway"
    return f"{_UPDATE} --label-add {label}={value} {home.id}"


def _advise_switch(label: str, home: Node, target: Node) -> str:
    return (
        f"run `{_UPDATE} --label-add {label}=yes {target.id}`, then "
        f"`{_UPDATE} --label-rm {label} {home.id}`"
    )


def describe_misplaced(view: View, spec: ServiceSpec, slot: int) -> str:
    """Which of a sticky slot's volumes are not at its home, if it cannot follow them; else empty."""
    location = locate_data(view, spec, slot)
    if location.verdict is not Verdict.SCATTERED:
        return ""
    label = make_home_label(spec, slot)
    home = next(iter(location.nodes.homes), None)
    subject = "{}.{}".format(*_find_slot(spec, slot))
    elsewhere = location.elsewhere
    places = ", and ".join(f"volume {name} is on {_name(n)}" for name, n in elsewhere.items())
    nodes = list({node.id: node for node in elsewhere.values()}.values())
    together = "Mount only the volumes of one node, and bring them to the other with `volume move`"
    if home is None:
        return f"{subject} needs its data on one node, but {places}. {together}"
    has_data = any(record and record.node_id == home.id for _, _, record in location.rest)
    if len(nodes) == 1 and not has_data:
        together = f"To go there, {_advise_switch(label, home, nodes[0])}"
    return (
        f"{subject} has its home on {_name(home)}, but {places}. {together}. Only to go on without "
        f"that data, run `{format_confirmation(label, home)}` instead"
    )


def _find_slot(spec: ServiceSpec, slot: int) -> Slot:
    return home_slot(spec.labels, spec.name, slot)


def describe_unusable(
    view: View, spec: ServiceSpec, slot: int, record: VolumeRecord, now: Timestamp | None
) -> tuple[str, str]:
    """What is wrong with one of `DataLocation.unusable`, and the remedies, the safe one first."""
    label = make_home_label(spec, slot)
    node = view.node(record.node_id)
    subject = "{}.{}".format(*_find_slot(spec, slot))
    accept = f"To go on without that data, run `swarmd volume accept-loss {subject}`"
    if node is None:
        return (
            f"only old copies of volume {record.name} were found",
            f"start the host that has the current one, or join it again. {accept}",
        )
    if record.condition is Condition.MISSING:
        recovery = _advise_recovery(view, _find_slot(spec, slot), record, node, now)
        return f"volume {record.name} was removed from {_name(node)}", f"{recovery}. {accept}"
    fault = (
        "an unreadable stamp" if record.condition is Condition.DAMAGED else "an old copy's stamp"
    )
    return (
        f"volume {record.name} on {_name(node)} has {fault}",
        f"if it has the right data, run `{format_confirmation(label, node)}`",
    )


def _advise_recovery(
    view: View, slot: Slot, record: VolumeRecord, home: Node, now: Timestamp | None
) -> str:
    if copy := find_newest_copy(view, slot):
        command = (
            f"swarmd volume restore {'--mirror ' if copy.is_mirror else ''}{slot[0]}.{slot[1]}"
        )
        return f"`{command}` restores it from its {copy.kind} of {format_age(copy.at, now)}"
    if saved := find_saved_slot(view, record):
        name = "{}.{}".format(*saved)
        return f"its backups are those of {name}: deploy it under that name, and restore it"
    copies = sorted(record.copies, key=lambda copy: copy.generation, reverse=True)
    if node := next(filter(None, (view.node(copy.node_id) for copy in copies)), None):
        label = home_label(*slot)
        return f"it has no backup. To use the old copy on {_name(node)}, {_advise_switch(label, home, node)}"
    return "it has no backup"


def explain_data_wait(view: View, spec: ServiceSpec, slot: int) -> str:
    """Why the records let no task of a sticky spec start in this slot; empty if they do."""
    if reason := describe_misplaced(view, spec, slot):
        return f"waiting for a decision: {reason}"
    for record in locate_data(view, spec, slot).unusable:
        return "waiting for its data: {}: {}".format(
            *describe_unusable(view, spec, slot, record, None)
        )
    return _explain_former_loss(view, spec, slot)


def _explain_former_loss(view: View, spec: ServiceSpec, slot: int) -> str:
    """Why a slot waits for the restore that its volume awaits under a former name."""
    label = make_home_label(spec, slot)
    if not view.losses() or label in view.losses() or homes_of(view, label):
        return ""
    for record in filter(None, (v.record for v in list_own_volumes(view, spec, slot, None))):
        for loss in filter(None, map(view.losses().get, record.homes)):
            if loss.awaits_restore:
                return (
                    f"waiting for its data: volume {record.name} was lost with {loss.hostname}, and its "
                    f"backups are those of {loss.subject}: deploy it under that name, and restore it. "
                    f"To go on without that data, run `swarmd volume accept-loss {loss.subject}`"
                )
    return ""
