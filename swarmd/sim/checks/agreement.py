"""Checks that managers agree on who leads, on what is written, and on what clients were told."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Protocol

import msgspec

from swarmd.dispatcher.control.loop import PRINCIPAL as CONTROL
from swarmd.model.ids import RequestID, Version
from swarmd.raft.member import RaftDriver
from swarmd.sim.trace import Trace
from swarmd.store.apply import Touched
from swarmd.store.entry import Entry, Sealed, reason_of
from swarmd.store.rows import ROW_OF, ROWS
from swarmd.store.store import Store
from swarmd.store.view import View

#: Whole states are compared at every such index. In between, only the records that each batch wrote
#: are compared.
WHOLE_EVERY = 50


class Acknowledged(msgspec.Struct, frozen=True):
    """A write that was acknowledged to a client."""

    what: str
    request_id: RequestID
    index: Version

    def is_missing(self, view: View) -> bool:
        """Whether `view` has reached this write's index and lacks the write."""
        return view.index >= self.index and view.answered(self.request_id) != self.index


class Replica(Protocol):
    """The parts of a manager that hold state: its store and its Raft member."""

    store: Store
    raft: RaftDriver

    def is_leader(self) -> bool:
        """Whether it leads and has caught up."""
        ...


#: Called with what a replica has just applied.
Applied = Callable[[str, View, Sequence[Touched] | None], None]


class Agreement:
    """Checks that the managers of one world agree."""

    def __init__(
        self,
        acknowledged: Mapping[RequestID, Acknowledged],
        trace: Trace,
        violate: Callable[[str], None],
        applied: Applied = lambda _name, _view, _touched: None,
    ) -> None:
        self._acknowledged = acknowledged
        self._trace = trace
        self._violate = violate
        self._on_applied = applied
        #: For each kind of content and log index, the digest of the first manager that reached it.
        self._digests: dict[tuple[str, int], bytes] = {}
        #: The name of the leader of each term.
        self._leaders: dict[int, str] = {}
        #: The replicas that are being watched. Keeping them alive prevents a reuse of their ids.
        self._watched: list[Replica] = []

    def look(self, replicas: Sequence[tuple[str, Replica]]) -> None:
        """Start watching new replicas, and check the current leaders."""
        for name, replica in replicas:
            if not any(replica is other for other in self._watched):
                self._watched.append(replica)
                self._check_acknowledged(name, replica.store.view())
                replica.store.watch(partial(self._check_applied, name, replica.store))
        statuses = [(name, replica, replica.raft.status()) for name, replica in replicas]
        # Only the leader of the newest term must have all writes. A former leader may not know yet
        # that it was replaced.
        newest = max([*self._leaders, *(status.term for _, _, status in statuses)], default=0)
        for name, replica, status in statuses:
            if status.is_leader:
                self._check_one_leader(name, status.term)
                if replica.is_leader() and status.term == newest:
                    self._check_leader_has_all(name, replica.store.view())

    def _check_one_leader(self, name: str, term: int) -> None:
        """Check that a term has only one leader."""
        other = self._leaders.setdefault(term, name)
        if other != name:
            self._violate(f"two leaders in term {term}: {other} and {name}")

    def _check_leader_has_all(self, name: str, view: View) -> None:
        """Check that the newest leader has every write that was acknowledged."""
        for write in self._acknowledged.values():
            if view.answered(write.request_id) != write.index:
                self._report_missing(f"{name}, the leader,", view, write)

    def _check_applied(self, name: str, store: Store, touched: Sequence[Touched] | None) -> None:
        view = store.view()
        self._trace("applied", name, view.index)
        self._check_acknowledged(name, view)
        if touched is not None:
            self._check_agreement(name, view, "batch", _list_written(view, touched))
            self._check_reasons(store.last_batch)
        if touched is None or view.index % WHOLE_EVERY == 0:
            self._check_agreement(name, view, "state", _list_all_records(view))
            self._check_agreement(name, view, "history", _list_events(view))
        self._on_applied(name, view, touched)

    def _check_reasons(self, batch: Sequence[Entry]) -> None:
        """Check that every change that control makes has a reason."""
        for entry in batch:
            if entry.principal == CONTROL:
                for change in entry.changes:
                    if reason_of(change) is None:
                        self._violate(f"control made a change without a reason: {change}")

    def _check_acknowledged(self, name: str, view: View) -> None:
        """Check that a state has every acknowledged write up to its index."""
        for write in self._acknowledged.values():
            if write.is_missing(view):
                self._report_missing(name, view, write)

    def _report_missing(self, who: str, view: View, write: Acknowledged) -> None:
        self._violate(
            f"{who} is at index {view.index} and misses {write.what}, which was acknowledged at "
            f"{write.index}"
        )

    def _check_agreement(
        self, name: str, view: View, what: str, records: Iterator[msgspec.Struct]
    ) -> None:
        """Check that all managers have the same records at one index."""
        shown = [_round_trip(_without_key(record)) for record in records]
        digest = hashlib.sha256(msgspec.msgpack.encode(shown)).digest()
        if self._digests.setdefault((what, view.index), digest) != digest:
            self._violate(f"{name} disagrees with another manager on {what} at index {view.index}")


def _round_trip(record: msgspec.Struct) -> msgspec.Struct:
    """Encode and decode a record, as every manager has done except the one that proposed it.

    Equal records are not always encoded alike. A default is left out only if it is the identical
    object, and a "0" from a client's JSON is not identical to the default "0".
    """
    return msgspec.msgpack.decode(msgspec.msgpack.encode(record), type=type(record))


def _list_written(view: View, touched: Sequence[Touched]) -> Iterator[msgspec.Struct]:
    """The records that a batch wrote, as they are after it."""
    for change in touched:
        yield change
        record = ROW_OF[change.kind].find(view, change.id)
        if record is not None:
            yield record


def _without_key(record: msgspec.Struct) -> msgspec.Struct:
    """Clear a secret's key, because a restarted manager replays a deleted secret without it."""
    return msgspec.structs.replace(record, key=b"") if isinstance(record, Sealed) else record


def _list_all_records(view: View) -> Iterator[msgspec.Struct]:
    """Every record."""
    for row in ROWS:
        yield from sorted(row.each(view), key=row.id_of)


def _list_events(view: View) -> Iterator[msgspec.Struct]:
    """Every event of the history."""
    for log in (view.object_history, view.task_history):
        for chunk in reversed(log.chunks()):
            yield from chunk.events()
