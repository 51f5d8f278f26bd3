"""Combines several writes into one log entry, so that all of them happen or none.  Pure."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.allocate import allocate_ports
from swarmd.model.ids import PROPOSED
from swarmd.ports import Timestamp
from swarmd.store.apply import change_one
from swarmd.store.entry import Change, PutService, PutSpec
from swarmd.store.tables import Tables
from swarmd.store.view import View


class Transaction:
    """Collects changes.  `view` shows the state after those collected so far."""

    def __init__(self, view: View, now: Timestamp) -> None:
        self.view = Tables.of(view)
        self.now = now
        self.changes: list[Change] = []

    def add(self, changes: Iterable[Change]) -> None:
        """Add the changes of one write."""
        for change in releasing_ports(self.view, list(changes)):
            change_one(self.view, PROPOSED, self.now, change)
            self.changes.append(change)


def releasing_ports(view: View, changes: Sequence[Change]) -> Iterator[Change]:
    """Yield the changes of a write, with each service giving up the ports that its spec lacks.

    Otherwise the leader would release the ports only after the commit, and a later write in the
    same transaction could not use them.
    """
    specs = {
        change.record.service_id: change.record.spec
        for change in changes
        if isinstance(change, PutSpec)
    }
    for change in changes:
        if isinstance(change, PutService) and change.record.id in specs:
            service = change.record
            needed_ports = allocate_ports(view, service, specs[service.id])
            needed_keys = {(port.protocol, port.published_port) for port in needed_ports}
            ports = tuple(
                port
                for port in service.ports
                if (port.protocol, port.published_port) in needed_keys
            )
            yield PutService(record=replace(service, ports=ports))
        else:
            yield change
