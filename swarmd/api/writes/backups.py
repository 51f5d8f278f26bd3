"""Lets a shared home keep its node and its backups when a write gives the home another owner.

Services that share volumes run on one node, their shared home. The home and its backups are filed
under the name of one service, the owner, so renaming that service would otherwise lose both.

This code runs after the caller's rights were checked. It must therefore touch only the stack that
the caller has changed. It does no I/O.
"""

from collections.abc import Iterator, Sequence

from swarmd.api.access.ownership import stack_of, stack_of_name
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.homes import move_home
from swarmd.model.settings import home_label
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import Timestamp
from swarmd.stacks.content import forked
from swarmd.stacks.kept_protection import find_inherited_home
from swarmd.store.entry import Change, PutSpec
from swarmd.store.homes import homes_of
from swarmd.store.view import View
from swarmd.volumes.former_names import inherit_backups


def add_inherited_backups(
    view: View, changes: Sequence[Change], now: Timestamp
) -> Sequence[Change]:
    """Return the changes, plus those that let a home and its backups follow a renamed service."""
    specs = list(_list_new_sharers(view, changes))
    if not specs:
        return changes
    write = Transaction(forked(view, changes, now), now)
    for spec in specs:  # `swarmd up` does this itself for a project
        label = home_label(spec.name, 1)
        node_id = find_inherited_home(view, spec)
        if node_id and all(node.id != node_id for node in homes_of(write.view, label)):
            write.add(move_home(write.view, label, write.view.nodes()[node_id], now))
    for name, stack in sorted({(spec.labels[SHARED_HOME], stack_of(spec)) for spec in specs}):
        write.add(_inherit(write.view, name, stack, now))
    return [*changes, *write.changes]


def _list_new_sharers(view: View, changes: Sequence[Change]) -> Iterator[ServiceSpec]:
    """Yield the written specs of a stack's services that name a new shared home."""
    for stored in (change.record for change in changes if isinstance(change, PutSpec)):
        service = view.service(stored.service_id)
        owner = stored.spec.labels.get(SHARED_HOME)
        is_new = service is None or view.spec(service).labels.get(SHARED_HOME) != owner
        if owner and is_new and stack_of(stored.spec):
            yield stored.spec


def _inherit(view: View, name: str, stack: str, now: Timestamp) -> Iterator[Change]:
    """Yield the changes that give the owner `name` the backups made under its former names."""

    def is_of_stack(former: str) -> bool:
        return stack_of_name(view, former, (stack,)) == stack

    if owner := view.service_named(name):
        spec = view.spec(owner)
        if (stack_of(spec), spec.labels.get(SHARED_HOME)) == (stack, owner.name):
            yield from inherit_backups(view, owner, is_of_stack, now)
