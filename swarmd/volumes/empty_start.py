"""Lets a slot whose home is down start on another node without its data.  Pure.

A *slot* is one replica of a service, and its *home* is the node with its data.  An *empty start* is
a restore that reads no copy.  So it is as safe as any restore of a lost slot: it waits for the
home's lease, is given up if the home returns first, and deletes no volume on either node.
"""

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.data_steps import advise_reaching
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.features import LEVEL_0_7
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.storage.operation import Action, Operation
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.marks import former_home_labels
from swarmd.store.view import View
from swarmd.volumes.lookups import homes_of, name_of
from swarmd.volumes.pins import advise_on_pin
from swarmd.volumes.requests import planned, queued
from swarmd.volumes.slots import list_new_homes


def can_start_empty(view: View) -> bool:
    """Return whether all managers know empty starts."""
    return level_of(view.cluster) >= LEVEL_0_7


def request_empty_start(
    view: View, service: Service, slot: int, run: str, now: Timestamp
) -> Operation:
    """Return the queued operation for a slot whose home is down.  Raises PreconditionError."""
    home = homes_of(view, service.name, slot)[0]
    operation = replace(
        queued(view, Action.RESTORE, service.name, slot, run, now),
        node_id=_choose_node(view, service, slot, home).id,
        is_requested=True,
        is_for_lost_home=True,
        starts_empty=True,
    )
    planned(view, operation)
    return operation


def _choose_node(view: View, service: Service, slot: int, home: Node) -> Node:
    """Prefer a node that the slot has never left: a former home's host folders have old files."""
    nodes = list(list_new_homes(view, service, slot, home))
    label = home_label(service.name, slot)
    if upgraded := [node for node in nodes if node.feature_level >= LEVEL_0_7]:
        return min(upgraded, key=lambda node: label in former_home_labels(node))
    cause = f"no other node can run {service.name}.{slot}"
    steps = [NextStep("add a host that can run it")]
    if nodes:
        cause = f"{name_of(nodes[0])} runs an older swarmd, which cannot start a slot empty"
        steps = [NextStep("upgrade it")]
    elif pin := advise_on_pin(view, service, slot, home):
        cause += f", because {pin.cause}"
        steps = list(pin.steps)
    raise PreconditionError(cause).with_steps(advise_reaching(home), *steps)
