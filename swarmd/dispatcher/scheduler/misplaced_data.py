"""Explains why a slot may not start on its present data, and how a user can decide what to do.

A *slot* is one replica of a service.  A *sticky* slot must run on its *home*, the node with its
data.  Each copy of a volume has a *stamp*, a file that tells whether the copy is the current one,
an *old* one, or a *rival* that may have writes which the current one lacks.  A *claimant* is
another node that has a rival copy, or remembers becoming the slot's home.

`store.data_location` finds these cases, and this module builds the messages about them.  It does no
I/O.
"""

from collections.abc import Mapping

from swarmd.dispatcher.scheduler.data_steps import (
    advise_accepting,
    advise_choosing,
    advise_former_name,
    advise_reaching,
    list_ways_to,
)
from swarmd.dispatcher.scheduler.lost_data import (
    advise_on_old_home,
    advise_restoring_copy,
    format_slots,
)
from swarmd.dispatcher.scheduler.reverted_data import advise_on_mirror_conflict
from swarmd.lib.advice import Advice, NextStep, merge_steps
from swarmd.model.node import Node, NodeState
from swarmd.model.settings import is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import Contest, Verdict, locate_data, whereabouts
from swarmd.store.find import refer_to_node
from swarmd.store.homes import homes_of
from swarmd.store.losses import Slot, find_newest_copy, find_saved_slot
from swarmd.store.view import View
from swarmd.store.volume_records import list_own_volumes, list_rivals, make_home_label

_WITHOUT_DATA = "go on without that data"


def _name(node: Node) -> str:
    return node.hostname or node.id


def _name_slot(spec: ServiceSpec, slot: int) -> str:
    return format_slots([home_slot(spec.labels, spec.name, slot)])


def advise_on_doubt(view: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Explain why the slot's home may have outdated data, or return None if nothing suggests so."""
    if not is_sticky(spec.labels):
        return None
    label = make_home_label(spec, slot)
    location = whereabouts(view, label)
    if isinstance(location, Contest) and not location.homes:
        return _advise_on_contest(view, _name_slot(spec, slot), label)
    if not (location.homes and location.is_in_doubt):
        return advise_on_wrong_home(view, spec, slot) or advise_on_mirror_conflict(view, label)
    home = (location.outdated or location.homes)[0]
    subject = _name_slot(spec, slot)
    if location.claimant:
        return _advise_on_claim(view, subject, label, home, location.claimant)
    return Advice(
        f"the data of {subject} on {_name(home)} is old: it moved away after the backup",
        (
            NextStep("start the host that it moved to, or join it again, if that is missing"),
            advise_choosing(
                view, subject, home, f"stay on {_name(home)}", "it loses the later writes"
            ),
        ),
    )


def _advise_on_contest(view: View, subject: str, label: str) -> Advice:
    """Offer each rival copy of a slot that has no home."""
    records = view.volumes_of_home(label)
    rivals = {node.id: node for record in records for node in list_rivals(view, record)}
    steps: list[NextStep] = []
    for node in rivals.values():
        purpose = f"go on with the copy on {_name(node)}"
        steps += list_ways_to(
            view, subject, node, purpose, "what only the others have stays behind"
        )
    names = " and ".join(map(_name, rivals.values()))
    cause = f"{names} each have a copy of {subject}, which may have writes that the others lack"
    return Advice(cause, merge_steps(steps))


def _advise_on_claim(view: View, subject: str, label: str, home: Node, claimant: Node) -> Advice:
    home_name = _name(home)
    claimant_name = _name(claimant)
    if claimant_name == home_name and home.status.state is NodeState.DOWN:
        is_unseen = any(
            record.condition is Condition.STAMPED and not record.find_copy(claimant.id)
            for record in view.volumes_of_home(label)
        )
        data_clause = f"{'but has not shown' if is_unseen else 'with'} the data of {subject}"
        return Advice(
            f"{home_name} has joined again {data_clause}",
            list_ways_to(view, subject, claimant, "start there"),
        )
    if claimant_name == home_name:
        claimant_name = f"node {claimant.id}"
    stay_step = advise_choosing(
        view, subject, home, f"stay on {home_name}", f"what only {claimant_name} has stays behind"
    )
    *readying_steps, move_step = list_ways_to(
        view,
        subject,
        claimant,
        f"go to the data on {claimant_name}",
        f"what only {home_name} has stays behind",
    )
    if _is_earlier_rival(view, label, claimant):
        cause = (
            f"{claimant_name} has an earlier copy of {subject}, which may have writes that the "
            f"one on {home_name} lacks"
        )
        return Advice(cause, (stay_step, move_step))
    cause = f"{claimant_name} says that it has newer data of {subject} than {home_name}"
    return Advice(cause, (*readying_steps, move_step, stay_step))


def _is_earlier_rival(view: View, label: str, node: Node) -> bool:
    """Whether the node has a rival copy of a volume, of an earlier generation than the record's."""
    for record in view.volumes_of_home(label):
        copy = record.find_copy(node.id)
        if copy and copy.is_rival and 0 < copy.generation < record.generation:
            return True
    return False


def advise_on_wrong_home(view: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Say why a sticky slot's home lacks current data.  Return None if the slot can move to it."""
    if locate_data(view, spec, slot).verdict is Verdict.FOLLOWS:
        return None
    return advise_on_misplaced(view, spec, slot) or advise_on_old_home(view, spec, slot)


def advise_on_misplaced(view: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Explain which of a sticky slot's volumes are on other nodes, if it cannot move to them."""
    location = locate_data(view, spec, slot)
    if location.verdict is not Verdict.SCATTERED:
        return None
    home = next(iter(location.nodes.homes), None)
    subject = _name_slot(spec, slot)
    elsewhere = location.elsewhere
    places = ", and ".join(f"volume {name} is on {_name(node)}" for name, node in elsewhere.items())
    nodes = list({node.id: node for node in elsewhere.values()}.values())
    steps: tuple[NextStep, ...] = (_advise_gathering(view, subject, elsewhere, home or nodes[0]),)
    if home is None:
        return Advice(f"{subject} needs its data on one node, but {places}", steps)
    has_data = any(record and record.node_id == home.id for _, _, record in location.rest)
    if len(nodes) == 1 and not has_data:
        loss = f"what only {_name(home)} has stays behind"
        steps = list_ways_to(view, subject, nodes[0], f"go to the data on {_name(nodes[0])}", loss)
    stay = advise_choosing(
        view, subject, home, f"stay on {_name(home)}", "it goes on without that data"
    )
    return Advice(f"{subject} has its home on {_name(home)}, but {places}", (*steps, stay))


def _advise_gathering(
    view: View, subject: str, places: Mapping[str, Node], target: Node
) -> NextStep:
    """Return the step that brings the volumes of one other node to `target`.

    A move takes all volumes that the service mounts, so the user must first mount only these.
    """
    source = next((node for node in places.values() if node.id != target.id), target)
    names = ", ".join(name for name, node in places.items() if node.id == source.id)
    args = ("swarmd", "volume", "move", subject, refer_to_node(view, target))
    move = NextStep(f"bring that to {_name(target)}", args)
    return NextStep(f"mount only {names}", then=(move, NextStep("mount all again")))


def describe_misplaced(view: View, spec: ServiceSpec, slot: int) -> str:
    """Return the result of `advise_on_misplaced` as text, or "" if there is none."""
    return str(advise_on_misplaced(view, spec, slot) or "")


def summarize_unusable(view: View, record: VolumeRecord) -> str:
    """Say what is wrong with a volume that keeps its slot from starting."""
    node = view.node(record.node_id)
    if node is None:
        return f"only old copies of volume {record.name} were found"
    if record.condition is Condition.MISSING:
        return f"volume {record.name} was removed from {_name(node)}"
    is_damaged = record.condition is Condition.DAMAGED
    fault = "an unreadable stamp" if is_damaged else "an old copy's stamp"
    return f"volume {record.name} on {_name(node)} has {fault}"


def advise_on_unusable(
    view: View, spec: ServiceSpec, slot: int, record: VolumeRecord, now: Timestamp | None
) -> Advice:
    """Advise what to do about a volume that keeps its slot from starting.

    The advice's cause adds what limits the choice, such as "it has no backup".
    """
    node = view.node(record.node_id)
    subject = _name_slot(spec, slot)
    accept = advise_accepting(subject, _WITHOUT_DATA)
    owner, _ = home_slot(spec.labels, spec.name, slot)
    if owner != spec.name and view.service_named(owner) is None:
        cause = f"{spec.name} shares the home of {owner}, which was removed"
        return Advice(cause, (NextStep(f"deploy {owner} again, so that you can decide about it"),))
    if node is None:
        start = NextStep(
            "start the host that has the current one, or join it again, if that is missing"
        )
        return Advice("", (start, accept))
    if record.condition is not Condition.MISSING:
        purpose = "go on with that volume, if it has the right data"
        return Advice("", (advise_choosing(view, subject, node, purpose, "it may lack writes"),))
    cause, steps = _advise_on_removed(view, home_slot(spec.labels, spec.name, slot), record, now)
    if node.status.state is NodeState.DOWN:  # no loss is accepted meanwhile
        steps = (advise_reaching(node), *steps)
    return Advice(cause, merge_steps((*steps, accept)))


def _advise_on_removed(
    view: View, slot: Slot, record: VolumeRecord, now: Timestamp | None
) -> Advice:
    """How to get the newest data that is left of a volume which its node no longer has."""
    if copy := find_newest_copy(view, slot):
        return Advice("", (advise_restoring_copy(slot, copy, now),))
    if slot_with_backup := find_saved_slot(view, record):
        cause = f"its backups are those of {format_slots([slot_with_backup])}"
        step = advise_former_name(slot_with_backup[0])
        if view.service_named(slot_with_backup[0]):  # that name is taken
            step = NextStep(
                f"mount {record.name} in {slot_with_backup[0]} too, at an unused path, "
                "so that you can restore it"
            )
        return Advice(cause, (step,))
    copies = sorted(record.copies, key=lambda copy: copy.generation, reverse=True)
    if node_with_old_copy := next(filter(None, (view.node(copy.node_id) for copy in copies)), None):
        purpose = f"use the old copy on {_name(node_with_old_copy)}"
        steps = list_ways_to(
            view, format_slots([slot]), node_with_old_copy, purpose, "it loses the later writes"
        )
        return Advice("it has no backup", steps)
    return Advice("it has no backup")


def explain_unusable(view: View, spec: ServiceSpec, slot: int, record: VolumeRecord) -> Advice:
    """Say what is wrong with a volume that keeps its slot from starting, and add the remedies."""
    remark, steps = advise_on_unusable(view, spec, slot, record, None)
    return Advice(": ".join(filter(None, (summarize_unusable(view, record), remark))), steps)


def advise_on_data_wait(view: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Say why no node has a usable copy of one of a sticky slot's volumes, or return None."""
    if records := locate_data(view, spec, slot).unusable:
        return explain_unusable(view, spec, slot, records[0])
    return _advise_on_former_loss(view, spec, slot)


def explain_data_wait(view: View, spec: ServiceSpec, slot: int) -> str:
    """Why the records let no task of a sticky spec start in this slot; empty if they do."""
    if reason := describe_misplaced(view, spec, slot):
        return f"waiting for a decision: {reason}"
    advice = advise_on_data_wait(view, spec, slot)
    return f"waiting for its data: {advice}" if advice else ""


def _advise_on_former_loss(view: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Advise on a renamed slot whose lost volume awaits a restore under the former name."""
    label = make_home_label(spec, slot)
    if not view.losses() or label in view.losses() or homes_of(view, label):
        return None
    for record in filter(
        None, (volume.record for volume in list_own_volumes(view, spec, slot, None))
    ):
        for loss in filter(None, map(view.losses().get, record.homes)):
            if loss.awaits_restore:
                return Advice(
                    f"volume {record.name} was lost with {loss.hostname}, and its backups are "
                    f"those of {loss.subject}",
                    (
                        advise_former_name(loss.service),
                        advise_accepting(loss.subject, _WITHOUT_DATA),
                    ),
                )
    return None
