"""Keeps a caller to the slots and volumes of its own stacks."""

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
    names = [split_slot(reference)[0]]
    if service := view.service_named(names[0]):
        names.append(home_slot(view.spec(service).labels, service.name, 1)[0])
    else:
        with contextlib.suppress(SwarmError):
            names.append(find_slot(view, reference)[0].name)
    if not all(sees_named(view, rights, Kind.SERVICE, name) for name in names):
        raise NotFoundError(
            "slot",
            reference or "of the swarm's state",
            hint=f"you are limited to {', '.join(rights.stacks)}",
        )
