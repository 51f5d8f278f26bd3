"""The cluster's recent events on this manager, and their subscribers.

A core.  It follows the store's changes and keeps each object's event attributes, so that an update
can report the old values.  Each manager sees all changes in log order.  Changes from before it
subscribed, replayed at start or while catching up, produce no events.

Source: moby daemon/events.go, daemon/events/events.go (the last 256 are remembered).
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol, TypeAlias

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

if TYPE_CHECKING:
    from swarmd.api.docker.task_events import TaskEvents

#: Events that are remembered for `since`.
REMEMBERED = 256

Listener: TypeAlias = Callable[[Event], None]


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of an object that its events report."""

    name: str
    #: attributes that an update may change, by name
    changing: Labels = NO_LABELS
    #: the part that users can inspect; a write that leaves it unchanged makes no event
    seen: object
    #: of a secret or config, from 1 on: a later one is an update of the name
    revision: int = 0
    #: ids of the revisions that this one supersedes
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
        """Call `watcher` with what each batch touched; None = everything may have changed."""
        ...


class EventLog:
    """The events of whichever swarm this daemon is currently in."""

    def __init__(self) -> None:
        #: oldest first, at most REMEMBERED
        self._past: deque[Event] = deque(maxlen=REMEMBERED)
        #: called with each event; a dict, for its order
        self._listeners: dict[Listener, None] = {}
        #: (kind, id) → its facts as last seen, of the store that is followed
        self._facts: dict[tuple[Kind, str], Facts] = {}
        self._stop: Callable[[], None] = _no_op
        self._store: Followed | None = None
        self._task_listeners: dict[Listener, None] = {}
        #: None while nobody listens to tasks
        self._tasks: TaskEvents | None = None

    # ---- feeding it

    def follow(self, store: Followed) -> None:
        """Take events from this store from now on, instead of the previous one."""
        self._stop()
        self._store = store
        self._tasks = None
        self._track_tasks()
        began = store.now()
        self._facts = dict(_all_facts(store.glance()))

        def changed(touched: Sequence[Touched] | None) -> None:
            nonlocal began
            if store.now() < began:  # this manager's time was corrected
                began = store.now() - FAR_OFF_NS
            if self._tasks is not None:
                events = self._tasks.advance(store.glance(), touched)
                self._publish_tasks(event for event in events if event.time >= began)
            if touched is None:
                self._facts = dict(_all_facts(store.glance()))
                return
            of_note = dict.fromkeys((t.kind, t.id) for t in touched if t.kind in _FACTS)
            if not of_note:
                return
            view = store.glance()
            for kind, identity in of_note:
                self._note(view, kind, identity, is_news=view.time >= began)

        self._stop = store.watch(changed)

    def _track_tasks(self) -> None:
        """Start with the first listener, and stop with the last."""
        if self._store is None or not self._task_listeners:
            self._tasks = None
        elif self._tasks is None:
            from swarmd.api.docker.task_events import TaskEvents  # noqa: PLC0415 - seldom needed

            self._tasks = TaskEvents(self._store.glance())

    def _publish_tasks(self, events: Iterable[Event]) -> None:
        """They are not recorded: one update would push all other events out of the past."""
        for event in events:
            for listener in tuple(self._task_listeners):
                listener(event)

    def _note(self, view: View, kind: Kind, identity: str, *, is_news: bool) -> None:
        """Compare one object with what was known of it; tell the difference if it is news."""
        before = self._facts.get((kind, identity))
        after = _FACTS[kind](view, identity)
        if after is None:
            self._facts.pop((kind, identity), None)
            is_news = is_news and not (before and _has_successor(view, kind, before))
        else:
            self._facts[kind, identity] = after
            for older in after.older:
                self._facts.pop((kind, older), None)
        event = _event(kind, identity, before, after, view.time)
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


def _event(
    kind: Kind, identity: str, before: Facts | None, after: Facts | None, now: Timestamp
) -> Event | None:
    """None for an object that came and went in one batch, and for a change that nobody sees."""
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


def _has_successor(view: View, kind: Kind, gone: Facts) -> bool:
    """Whether a later revision has the name of what is gone."""
    now = _FACTS[kind](view, view.id_by_name(kind, gone.name) or "")
    return now is not None and now.revision > gone.revision


def _differences(before: Labels, after: Labels) -> Iterator[tuple[str, str]]:
    for what, new in after.items():
        old = before.get(what)
        if old != new:
            yield f"{what}.new", new
            if old is not None:
                yield f"{what}.old", old


# ---- what events tell of objects


def _of_node(view: View, identity: str) -> Facts | None:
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


def _of_service(view: View, identity: str) -> Facts | None:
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


def _of_network(view: View, identity: str) -> Facts | None:
    """The addresses that are given in it are not a network's news."""
    network = view.network(identity)
    if network is None:
        return None
    seen = (network.meta.spec_version, network.vni, network.subnets)
    return Facts(name=network.spec.name, seen=seen, stack=stack_of(network.spec))


def _of_payload(view: View, payload: Payload | None) -> Facts | None:
    """Users see the newest revision."""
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


_FACTS: Mapping[Kind, Callable[[View, str], Facts | None]] = {
    Kind.NODE: _of_node,
    Kind.SERVICE: _of_service,
    Kind.NETWORK: _of_network,
    Kind.SECRET: lambda view, identity: _of_payload(view, view.secret(identity)),
    Kind.CONFIG: lambda view, identity: _of_payload(view, view.config(identity)),
}


def _all_facts(view: View) -> Iterator[tuple[tuple[Kind, str], Facts]]:
    ids: Mapping[Kind, Iterable[str]] = {
        Kind.NODE: view.nodes(),
        Kind.SERVICE: view.services(),
        Kind.NETWORK: view.networks(),
        Kind.SECRET: view.secrets(),
        Kind.CONFIG: view.configs(),
    }
    for kind, found in ids.items():
        for identity in found:
            facts = _FACTS[kind](view, identity)
            if facts is not None:
                yield (kind, identity), facts
