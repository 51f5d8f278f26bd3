"""Gives advice on a slot whose home has lost writes, while the slot's mirror still has them.

A *slot* is one replica of a service, its *home* is the node with its data, and its *mirror* is a
copy that a second node keeps up to date.  The two conflict when the home's disk is reverted to an
earlier state.  A person has to choose between the two copies.  This module does no I/O.
"""

from swarmd.dispatcher.scheduler.data_steps import advise_accepting, advise_taking_mirror
from swarmd.dispatcher.scheduler.lost_data import format_age
from swarmd.lib.advice import Advice
from swarmd.model.node import Node
from swarmd.model.storage.mirror import Mirror
from swarmd.store.homes import homes_of
from swarmd.store.losses import find_mirror_node
from swarmd.store.view import View


def find_mirror_conflict(view: View, label: str) -> Mirror | None:
    """Return the mirror of the slot with this home label, if a person has to choose a copy.

    The conflict also ends when the slot gets another home, or the mirror's node leaves the swarm.
    """
    mirror = view.mirrors().get(label)
    if mirror is None or not mirror.has_conflict or find_mirror_node(view, mirror) is None:
        return None
    return mirror if any(home.id == mirror.source for home in homes_of(view, label)) else None


def advise_on_conflict_at(view: View, node: Node) -> Advice | None:
    """Explain why the node must not be removed, if it has the mirror's copy in such a conflict."""
    for label, mirror in sorted(view.mirrors().items()):
        has_copy = mirror.copy is not None and mirror.copy.node_id == node.id
        if has_copy and (conflict := advise_on_mirror_conflict(view, label)):
            cause = f"has the only copy of some writes of {mirror.subject}: {conflict.cause}"
            return Advice(cause, conflict.steps)
    return None


def advise_on_mirror_conflict(view: View, label: str) -> Advice | None:
    """Name both copies and the step that chooses each, if there is a conflict."""
    mirror = find_mirror_conflict(view, label)
    if mirror is None or mirror.copy is None:
        return None
    home = view.nodes()[mirror.source]
    other = view.nodes()[mirror.copy.node_id]
    name = home.hostname or home.id
    cause = (
        f"the disk of {name} was reverted, and lacks writes that the mirror's copy of "
        f"{format_age(mirror.copy.at, None)} on {other.hostname or other.id} has"
    )
    restore = advise_taking_mirror(mirror.subject, f"the data on {name} becomes an old copy")
    if view.service_named(mirror.service) is None:
        restore = restore._replace(purpose=f"{restore.purpose}, once the service is deployed again")
    accept = advise_accepting(
        mirror.subject, f"stay with the data on {name}", "the mirror's writes become an old copy"
    )
    return Advice(cause, (restore, accept))
