"""Keeps the cluster's recent events on this manager, and passes new ones to subscribers.

`EventLog` follows the store's changes and keeps each object's event attributes, so that an update
can report the old values.  Each manager sees all changes in log order.  Changes that are older
than `follow` produce no events, although a manager replays them at start or while catching up.

Source: moby daemon/events.go, daemon/events/events.go (the last 256 are remembered).
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Protocol

import msgspec

from swarmd.api.access.ownership import stack_of
from swarmd.model.base import NO_LABELS, Labels
from swarmd.model.payload import Payload
from swarmd.model.spec import ModeKind
from swarmd.ports import Timestamp
from swarmd.store.apply import Touched
from swarmd.store.clock import FAR_OFF_NS
from swarmd.store.entry import Kind
from swarmd.store.view import View
from swarmd.wire.events import Event
lazy from swarmd.api.docker.task_events import TaskEvents

#: How many past events are kept for clients that pass `since`.
REMEMBERED = 256

type Listener = Callable[[Event], None]


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of an object that its events report."""

    name: str
    #: The attributes whose old and new values an update event reports, by name.
    changing: Labels = NO_LABELS
    #: A value that changes whenever users could see a difference.  Other writes make no event.
    seen: object
    #: The revision of a secret or config, from 1 on.  A later revision is reported as an update.
    revision: int = 0
    #: The ids of the revisions that this one supersedes.
    older: tuple[str, ...] = ()
    stack: str = ""


class Followed(Protocol):
    """What `EventLog` needs from the store."""

    def glance(self) -> View:
        """The committed records.  Do not keep them across an `await`."""
        ...

    def now(self) -> Timestamp:
        """Cluster time."""
        ...

    def watch(self, watcher: Callable[[Sequence[Touched] | None], None], /) -> Callable[[], None]:
        """Call `watcher` with the records that each batch of changes has touched.

        The watcher gets None if any record may have changed. Return a function that ends the calls.
        """
        ...


class EventLog:
    """The events of whichever swarm this daemon is currently in."""

    def __init__(self) -> None:
        #: The most recent events, oldest first.
        self._past: deque[Event] = deque(maxlen=REMEMBERED)
        #: The functions to call with each event.  The dict serves as an ordered set.
        self._listeners: dict[Listener, None] = {}
        #: The last seen facts of each object in the followed store, by kind and id.
        self._facts: dict[tuple[Kind, str], Facts] = {}
        self._stop_following: Callable[[], None] = _no_op
        self._store: Followed | None = None
        self._task_listeners: dict[Listener, None] = {}
        #: Derives the events of tasks.  It is None while nobody listens for them.
        self._task_events: TaskEvents | None = None

    # ---- feeding it

    def follow(self, store: Followed) -> None:
        """Take events from this store from now on, instead of the previous one."""
        self._stop_following()
        self._store = store
        self._task_events = None
        self._track_tasks()
        started_at = store.now()
        self._facts = dict(_all_facts(store.glance()))

        def changed(touched: Sequence[Touched] | None) -> None:
            nonlocal started_at
            if store.now() < started_at:  # this manager's time was corrected
                started_at = store.now() - FAR_OFF_NS
            if self._task_events is not None:
                events = self._task_events.advance(store.glance(), touched)
                self._publish_tasks(event for event in events if event.time >= started_at)
            if touched is None:
                self._facts = dict(_all_facts(store.glance()))
                return
            object_keys = dict.fromkeys(
                (change.kind, change.id) for change in touched if change.kind in _FACT_READERS
            )
            if not object_keys:
                return
            view = store.glance()
            for kind, identity in object_keys:
                self._compare_object(view, kind, identity, is_news=view.time >= started_at)

        self._stop_following = store.watch(changed)

    def _track_tasks(self) -> None:
        """Track the changes of tasks only while somebody listens for them."""
        if self._store is None or not self._task_listeners:
            self._task_events = None
        elif self._task_events is None:
            self._task_events = TaskEvents(self._store.glance())

    def _publish_tasks(self, events: Iterable[Event]) -> None:
        """Pass task events to their listeners.

        They are not recorded, because one update would evict all other past events.
        """
        for event in events:
            for listener in tuple(self._task_listeners):
                listener(event)

    def _compare_object(self, view: View, kind: Kind, identity: str, *, is_news: bool) -> None:
        """Compare an object with its last known facts, and publish the difference if `is_news`."""
        before = self._facts.get((kind, identity))
        after = _FACT_READERS[kind](view, identity)
        if after is None:
            self._facts.pop((kind, identity), None)
            is_news = is_news and not (before and _has_successor(view, kind, before))
        else:
            self._facts[kind, identity] = after
            for superseded_id in after.older:
                self._facts.pop((kind, superseded_id), None)
        event = _make_event(kind, identity, before, after, view.time)
        if is_news and event is not None:
            self.tell(event)

    def tell(self, event: Event) -> None:
        """Record an event and pass it to all listeners."""
        self._past.append(event)
        for listener in tuple(self._listeners):
            listener(event)

    # ---- reading it

    def past(self, first: Timestamp, last: Timestamp) -> list[Event]:
        """The recorded events from `first` to `last` inclusive, oldest first."""
        return [event for event in self._past if first <= event.time <= last]

    def listen(self, listener: Listener, *, with_tasks: bool = False) -> Callable[[], None]:
        """Call `listener` with each future event, synchronously with its change.

        Returns a function that ends the subscription.
        """
        self._listeners[listener] = None
        if with_tasks:
            self._task_listeners[listener] = None
            self._track_tasks()

        def stop() -> None:
            self._listeners.pop(listener, None)
            self._task_listeners.pop(listener, None)
            self._track_tasks()

        return stop


def _no_op() -> None:
    """There is no store yet to stop following."""


def _make_event(
    kind: Kind, identity: str, before: Facts | None, after: Facts | None, now: Timestamp
) -> Event | None:
    """Return the event for a change, or None if the change is not visible to users.

    An object that was created and removed in one batch has no event either.
    """
    facts = before if after is None else after
    if facts is None:
        return None
    attributes = {"name": facts.name}
    if before is None:
        action = "create" if facts.revision <= 1 else "update"
    elif after is None:
        action = "remove"
    elif before.seen == after.seen:
        return None
    else:
        action = "update"
        attributes |= _differences(before.changing, after.changing)
    return Event(
        kind=kind.value,
        action=action,
        id=identity,
        attributes=attributes,
        time=now,
        stack=facts.stack,
    )


def _has_successor(view: View, kind: Kind, removed: Facts) -> bool:
    """Whether a later revision has the name of the removed object."""
    current = _FACT_READERS[kind](view, view.id_by_name(kind, removed.name) or "")
    return current is not None and current.revision > removed.revision


def _differences(before: Labels, after: Labels) -> Iterator[tuple[str, str]]:
    for attribute, new in after.items():
        old = before.get(attribute)
        if old != new:
            yield f"{attribute}.new", new
            if old is not None:
                yield f"{attribute}.old", old


# ---- the facts of each kind of object


def _node_facts(view: View, identity: str) -> Facts | None:
    node = view.node(identity)
    if node is None:
        return None
    changing = {
        "availability": node.spec.availability.value,
        "role": node.role.value,
        "state": node.status.state.value,
        **({"message": node.status.message} if node.status.message else {}),
    }
    return Facts(name=node.spec.name or node.hostname, changing=changing, seen=node.meta)


def _service_facts(view: View, identity: str) -> Facts | None:
    service = view.service(identity)
    if service is None:
        return None
    spec = view.scaled_spec(service)
    container = spec.task_template.container_spec
    changing = {"image": container.image} if container else {}
    if spec.mode.kind is ModeKind.REPLICATED:
        changing["replicas"] = str(spec.replicas)
    if service.update_status is not None:
        changing["updatestate"] = service.update_status.shown_state.value
    return Facts(name=service.name, changing=changing, seen=service.meta, stack=stack_of(spec))


def _network_facts(view: View, identity: str) -> Facts | None:
    """Return a network's facts.  Allocating an address in it does not count as a change."""
    network = view.network(identity)
    if network is None:
        return None
    seen = (network.meta.spec_version, network.vni, network.subnets)
    return Facts(name=network.spec.name, seen=seen, stack=stack_of(network.spec))


def _payload_facts(view: View, payload: Payload | None) -> Facts | None:
    """Return the facts of a secret or config, or None unless it is the newest revision."""
    if payload is None or view.newest(payload).id != payload.id:
        return None
    older = tuple(identity for identity in view.revisions(payload) if identity != payload.id)
    return Facts(
        name=payload.spec.name,
        seen=payload.meta,
        revision=payload.revision,
        older=older,
        stack=stack_of(payload.spec),
    )


_FACT_READERS: Mapping[Kind, Callable[[View, str], Facts | None]] = {
    Kind.NODE: _node_facts,
    Kind.SERVICE: _service_facts,
    Kind.NETWORK: _network_facts,
    Kind.SECRET: lambda view, identity: _payload_facts(view, view.secret(identity)),
    Kind.CONFIG: lambda view, identity: _payload_facts(view, view.config(identity)),
}


def _all_facts(view: View) -> Iterator[tuple[tuple[Kind, str], Facts]]:
    ids: Mapping[Kind, Iterable[str]] = {
        Kind.NODE: view.nodes(),
        Kind.SERVICE: view.services(),
        Kind.NETWORK: view.networks(),
        Kind.SECRET: view.secrets(),
        Kind.CONFIG: view.configs(),
    }
    for kind, identities in ids.items():
        for identity in identities:
            facts = _FACT_READERS[kind](view, identity)
            if facts is not None:
                yield (kind, identity), facts
