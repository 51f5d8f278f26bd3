"""Hides the slots and volumes of other stacks from a caller that is limited to some stacks.

A slot is one replica of a service, such as `db.1`.
"""

import contextlib

from swarmd.api.access.ownership import sees_named
from swarmd.errors import NotFoundError, SwarmError
from swarmd.model.storage.volumes import home_slot
from swarmd.model.user import Rights
from swarmd.store.entry import Kind
from swarmd.store.view import View
from swarmd.volumes.slots import find_slot, split_slot


def check_slot(view: View, rights: Rights, reference: str) -> None:
    """Raises NotFoundError if the slot, service or volume is one that the caller does not see."""
    if not rights.stacks:
        return
    # The reference may lead to another service's data: a service can share its volumes' node with
    # an owner, and a volume's name leads to its service.  The caller must see both names.
    given_name, _ = split_slot(reference)
    names = [given_name]
    if service := view.service_named(given_name):
        home_owner, _ = home_slot(view.bound_spec(service).labels, service.name, 1)
        names.append(home_owner)
    else:
        with contextlib.suppress(SwarmError):
            slot_service, _ = find_slot(view, reference)
            names.append(slot_service.name)
    if not all(sees_named(view, rights, Kind.SERVICE, name) for name in names):
        raise NotFoundError(
            "slot",
            reference or "of the swarm's state",
            hint=f"you are limited to {', '.join(rights.stacks)}",
        )
