"""Searches the cluster's history by object, node and time, and rebuilds the state at a past time.

Both queries read the history chunk by chunk, and yield between chunks, so that the caller can let
other work run.  This module does no I/O.
"""

from collections.abc import Callable, Iterator

import msgspec

from swarmd.model.history import Event, ServiceSummary, Subject, Summary, TaskSummary
from swarmd.model.reason import Cause
from swarmd.model.settings import is_autoscaled
from swarmd.ports import Timestamp
from swarmd.store.entry import Kind
from swarmd.store.history import History
from swarmd.store.recording import SUMMARIES, subject_of
from swarmd.store.rows import ROW_OF
from swarmd.store.view import View

#: A shorter text does not count as the prefix of an id.
_MIN_PREFIX = 8
#: Records summarized between two yields.
_BATCH = 1_000

#: (kind, id) → an object
type Objects = dict[tuple[str, str], tuple[Subject, Summary]]


class EventQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Selects events.  An empty field selects all; names are in lower case."""

    object: str = ""
    node: str = ""
    kinds: frozenset[str] = frozenset()
    since: Timestamp = 0
    until: Timestamp | None = None
    #: only events with a lower number
    before: int | None = None
    #: whether the caller may see an event; None: all
    is_seen: Callable[[Event], bool] | None = None
    #: leave out what a schedule or the autoscaler has done
    skips_routine: bool = False

    def matches(self, event: Event) -> bool:
        """Whether the event is selected."""
        return (
            self.selects(event.subject)
            and event.time >= self.since
            and not self.is_too_new(event.time, event.number)
            and (self.is_seen is None or self.is_seen(event))
        )

    def is_too_new(self, time: Timestamp, number: int) -> bool:
        """Whether an event with this time and number comes after all selected ones."""
        return (self.until is not None and time > self.until) or (
            self.before is not None and number >= self.before
        )

    def selects(self, subject: Subject) -> bool:
        """Whether the object is selected, at any time."""
        return (
            (not self.kinds or subject.kind in self.kinds)
            and (not self.node or _is_on(subject, self.node))
            and (not self.object or _is_named(subject, self.object))
        )


def _is_on(subject: Subject, node: str) -> bool:
    return subject.hostname.lower() == node or _has_id(subject.node_id, node)


def _is_named(subject: Subject, reference: str) -> bool:
    """A service's name selects its tasks too, and a stack's name selects `STACK_*`."""
    name = subject.name.lower()
    return (
        name == reference
        or name.startswith(f"{reference}_")
        or (subject.kind == Kind.TASK and name.rpartition(".")[0] == reference)
        or _has_id(subject.id, reference)
        or _has_id(subject.service_id, reference)
    )


def _has_id(object_id: str, reference: str) -> bool:
    return (
        object_id.startswith(reference) if len(reference) >= _MIN_PREFIX else object_id == reference
    )


def search(view: View, query: EventQuery, limit: int) -> Iterator[list[Event]]:
    """Yield selected events in batches, in no order.  The newest `limit` are among them."""
    if query.kinds != {Kind.TASK}:
        yield from _search(view.object_history, query, limit)
    routine_kinds = () if query.skips_routine else (Kind.SERVICE, Kind.CLUSTER)
    if kinds := frozenset(query.kinds or SUMMARIES).intersection(
        (Kind.TASK, Kind.NODE, *routine_kinds)
    ):
        yield from _search(view.task_history, msgspec.structs.replace(query, kinds=kinds), limit)


def _search(log: History, query: EventQuery, limit: int) -> Iterator[list[Event]]:
    terms = [term.encode() for term in (query.object, query.node) if term and term.isascii()]
    for chunk in reversed(log.chunks()):
        if limit <= 0 or chunk.last_time < query.since:
            return
        if not query.is_too_new(chunk.first_time, chunk.first_number):
            matching = list(filter(query.matches, chunk.events(terms)))
            limit -= len(matching)
            yield matching


def rewind(view: View, at: Timestamp, objects: Objects) -> Iterator[None]:
    """Fill `objects` with what existed at a time, by undoing the later events.

    Tasks that had ended by then are left out, and all tasks if their history begins later.
    """
    has_tasks = at >= view.task_history.complete_since
    for kind, summarize in SUMMARIES.items():
        records = ROW_OF[kind].each(view) if has_tasks or kind is not Kind.TASK else ()
        for count, record in enumerate(records, 1):
            has_ended = kind is Kind.TASK and record.is_terminal
            if not has_ended and (summary := summarize(view, record)):
                objects[kind, record.id] = subject_of(view, kind, record), summary
            if count % _BATCH == 0:
                yield
    yield from _undo(view.object_history, at, objects)
    if has_tasks:
        yield from _undo(view.task_history, at, objects, of_tasks=True)


def _undo_scaling(event: Event, objects: Objects) -> None:
    """A routine event lacks the spec, so only the autoscaler's decision is taken from it."""
    key = (event.subject.kind, event.subject.id)
    before = event.before
    if event.reason and event.reason.cause is Cause.AUTOSCALED and key in objects:
        subject, summary = objects[key]
        if isinstance(summary, ServiceSummary) and isinstance(before, ServiceSummary):
            scaling = before.scaling if is_autoscaled(summary.spec.labels) else None
            objects[key] = subject, msgspec.structs.replace(summary, scaling=scaling)


def _undo(
    log: History, at: Timestamp, objects: Objects, *, of_tasks: bool = False
) -> Iterator[None]:
    for chunk in reversed(log.chunks()):
        for event in chunk.events():
            if event.time <= at:
                return
            # The tasks' log also holds the frequent events of other objects, such as autoscaling.
            is_routine = of_tasks and event.subject.kind != Kind.TASK
            if is_routine:
                _undo_scaling(event, objects)
            if event.is_access or is_routine:
                continue
            subject = event.subject
            before = event.before
            if before is None or (isinstance(before, TaskSummary) and before.state.is_terminal):
                objects.pop((subject.kind, subject.id), None)
            else:
                objects[subject.kind, subject.id] = subject, before
        yield
