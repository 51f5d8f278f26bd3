"""What managers must agree on: who leads, what is written, what clients were told."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Protocol

import msgspec

from swarmd.dispatcher.control.loop import PRINCIPAL as CONTROL
from swarmd.model.features import HISTORY_LEVEL
from swarmd.model.ids import RequestID, Version
from swarmd.raft.member import RaftDriver
from swarmd.sim.trace import Trace
from swarmd.store.apply import Touched
from swarmd.store.entry import Entry, Sealed, reason_of
from swarmd.store.rows import ROW_OF, ROWS
from swarmd.store.store import Store
from swarmd.store.view import View

#: Whole states are compared this often; in between, what each batch wrote.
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
        self._told = applied
        #: (what, index) → digest of it, of whoever came there first
        self._states: dict[tuple[str, int], bytes] = {}
        #: term → who led in it
        self._leaders: dict[int, str] = {}
        #: those that are watched; kept, so that none gets another's id
        self._watched: list[Replica] = []

    def look(self, replicas: Sequence[tuple[str, Replica]]) -> None:
        """Start watching new replicas, and check the current leaders."""
        for name, replica in replicas:
            if not any(replica is other for other in self._watched):
                self._watched.append(replica)
                self._remembers(name, replica.store.view())
                replica.store.watch(partial(self._applied, name, replica.store))
        statuses = [(name, replica, replica.raft.status()) for name, replica in replicas]
        # Of all that can be asked now: whoever led a moment ago may not know yet that it does not.
        newest = max([*self._leaders, *(status.term for _, _, status in statuses)], default=0)
        for name, replica, status in statuses:
            if status.is_leader:
                self._leads(name, status.term)
                if replica.is_leader() and status.term == newest:
                    self._knows_all(name, replica.store.view())

    def _leads(self, name: str, term: int) -> None:
        """One leader in a term."""
        other = self._leaders.setdefault(term, name)
        if other != name:
            self._violate(f"two leaders in term {term}: {other} and {name}")

    def _knows_all(self, name: str, view: View) -> None:
        """The newest leader has everything that was acknowledged."""
        for write in self._acknowledged.values():
            if view.answered(write.request_id) != write.index:
                self._misses(f"{name}, the leader,", view, write)

    def _applied(self, name: str, store: Store, touched: Sequence[Touched] | None) -> None:
        view = store.view()
        self._trace("applied", name, view.index)
        self._remembers(name, view)
        if touched is not None:
            self._agree(name, view, "batch", _written(view, touched))
            self._has_reasons(store.last_batch)
        if touched is None or view.index % WHOLE_EVERY == 0:
            self._agree(name, view, "state", _whole(view))
            self._agree(name, view, "history", _events(view))
        self._told(name, view, touched)

    def _has_reasons(self, batch: Sequence[Entry]) -> None:
        """Every change that control makes has a reason."""
        for entry in batch:
            if entry.principal == CONTROL and entry.feature_level >= HISTORY_LEVEL:
                for change in entry.changes:
                    if reason_of(change) is None:
                        self._violate(f"control made a change without a reason: {change}")

    def _remembers(self, name: str, view: View) -> None:
        """What clients were told of is in every state from then on."""
        for write in self._acknowledged.values():
            if write.is_missing(view):
                self._misses(name, view, write)

    def _misses(self, who: str, view: View, write: Acknowledged) -> None:
        self._violate(
            f"{who} is at index {view.index} and misses {write.what}, which was acknowledged at "
            f"{write.index}"
        )

    def _agree(self, name: str, view: View, what: str, records: Iterator[msgspec.Struct]) -> None:
        """Two managers have the same at one index."""
        shown = [_as_read(_without_key(record)) for record in records]
        digest = hashlib.sha256(msgspec.msgpack.encode(shown)).digest()
        if self._states.setdefault((what, view.index), digest) != digest:
            self._violate(f"{name} disagrees with another manager on {what} at index {view.index}")


def _as_read(record: msgspec.Struct) -> msgspec.Struct:
    """As every manager but the one that proposed it has it.

    Equal records are not always encoded alike: a default is left out only if it is the very object,
    and "0" out of a client's JSON is another "0".
    """
    return msgspec.msgpack.decode(msgspec.msgpack.encode(record), type=type(record))


def _written(view: View, touched: Sequence[Touched]) -> Iterator[msgspec.Struct]:
    """The records that a batch wrote, as they are after it."""
    for change in touched:
        yield change
        record = ROW_OF[change.kind].find(view, change.id)
        if record is not None:
            yield record


def _without_key(record: msgspec.Struct) -> msgspec.Struct:
    """A manager that starts again reads a secret that is gone by now without its key."""
    return msgspec.structs.replace(record, key=b"") if isinstance(record, Sealed) else record


def _whole(view: View) -> Iterator[msgspec.Struct]:
    """Every record."""
    for row in ROWS:
        yield from sorted(row.each(view), key=row.id_of)


def _events(view: View) -> Iterator[msgspec.Struct]:
    """Every event of the history."""
    for log in (view.object_history, view.task_history):
        for chunk in reversed(log.chunks()):
            yield from chunk.events()
