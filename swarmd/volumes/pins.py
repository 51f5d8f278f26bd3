"""Names the constraints that pin a slot to its home, and the commands that admit a second host.

A *slot* is one replica of a service, and its *home* is the node with its data.  A pinned slot gets
no mirror, does not fail over, and cannot be restored elsewhere.  This module does no I/O.
"""

import shlex
from collections.abc import Iterator, Sequence

from swarmd.dispatcher.scheduler import refusals
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.storage.protection import is_protected
from swarmd.store.find import refer_to_node
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_mounts
from swarmd.volumes.lookups import absence, name_of
from swarmd.volumes.slots import list_placed_members


def advise_on_pin(view: View, service: Service, slot: int, home: Node) -> Advice | None:
    """Name the constraints that keep the slot off all other nodes that are up, with one step.

    Returns None if one of those nodes meets the constraints, or if none of them takes tasks.
    """
    members = list_placed_members(view, service, slot)
    others = [
        node
        for node in view.nodes().values()
        if node.id != home.id and not (absence(node) or node.is_witness)
    ]
    active = [node for node in others if node.is_ready]
    if not active or not all(_list_unmet(view, members, node) for node in others):
        return None

    def rank(node: Node) -> tuple[int, int, bool, int, str]:
        unmet = _list_unmet(view, members, node)
        unmendable = [text for text in unmet if not _find_new_label(view, text, node)]
        return len(unmendable), len(unmet), not node.pool, len(node.homes), name_of(node)

    second = min(active, key=rank)
    unmet = _list_unmet(view, members, second)
    noun = "constraint" if len(unmet) == 1 else "constraints"
    cause = f"no other running host meets the {noun} {' and '.join(unmet)}"
    return Advice(cause, (chain_steps(*_list_admissions(view, members, second)),))


def advise_on_pinned_mirror(
    view: View, service: Service, slot: int, home: Node, name: str = ""
) -> Advice | None:
    """Return `advise_on_pin`, followed by the `swarmd protect` that makes the mirror.

    `name` is that command's argument.  Without it, only a protected service gets that command.
    """
    pin = advise_on_pin(view, service, slot, home)
    name = name or _name_protection(view, service)
    if pin is None or not name:
        return pin
    protect = NextStep("mirror it there", ("swarmd", "protect", name), needs_administrator=True)
    return Advice(pin.cause, (chain_steps(*pin.steps, protect),))


def _name_protection(view: View, service: Service) -> str:
    """Return the name of the service's stack if all of it is protected, or else of the service."""
    labels = view.spec(service).labels
    if not is_protected(labels):
        return ""
    stack = labels.get(NAMESPACE_LABEL, "")
    specs = (view.spec(other) for other in view.services_in(stack))
    is_whole = all(is_protected(spec.labels) for spec in specs if list_kept_mounts(spec))
    return stack if stack and is_whole else service.name


def _list_unmet(view: View, members: Sequence[Service], node: Node) -> list[str]:
    constraints = (text for member in members for text in view.spec(member).constraints)
    return [text for text in dict.fromkeys(constraints) if not matches([text], node)]


def _find_new_label(view: View, constraint: str, node: Node) -> str:
    """Return the KEY=VALUE with which the node would meet the constraint, or "".

    A label that the node has already is left alone, because other services may depend on it.
    """
    remedy = refusals.constraints([constraint], node, refer_to_node(view, node)).remedy
    match shlex.split(remedy):
        case [*_, "--label-add", label, _] if label.partition("=")[0] not in node.spec.labels:
            return label
    return ""


def _list_admissions(view: View, members: Sequence[Service], node: Node) -> Iterator[NextStep]:
    """Yield the commands after which the node meets all constraints."""
    purpose = f"let a second host run it, such as {name_of(node)}"
    labels = {text: _find_new_label(view, text, node) for text in _list_unmet(view, members, node)}
    if flags := [word for label in labels.values() if label for word in ("--label-add", label)]:
        args = ("swarmd", "node", "update", *flags, refer_to_node(view, node))
        yield NextStep(purpose, args, needs_administrator=True)
    for member in members:
        dropped = [text for text in view.spec(member).constraints if labels.get(text) == ""]
        if flags := [word for text in dropped for word in ("--constraint-rm", text)]:
            args = ("swarmd", "service", "update", "--detach", *flags, member.name)
            yield NextStep(purpose, args, "it still stays with its data; change its file too")
