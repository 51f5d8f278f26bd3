"""Prints the events of a task, service or node during a run.

All faults are printed too, because they explain the other events.  Printing does not affect the
run, so a failing seed fails in the same way.
"""

from collections.abc import Callable, Iterator, Sequence

from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.task import Task
from swarmd.ports import Seconds
from swarmd.sim.world import World
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.view import View

#: The events of the trace that are always printed.
_ALWAYS_PRINTED = ("fault", "kill", "start", "ended", "cut", "leaves", "joins")


class Story:
    """Follows one run; `about` is the name of a service or host, or the beginning of an id."""

    def __init__(self, world: World, about: str, tell: Callable[[str], None]) -> None:
        self._world = world
        self._about = about
        self._tell = tell
        #: The name of each service by its id, including removed services.
        self._names: dict[str, str] = {}
        world.on_newer.append(self._on_newer_state)
        world.trace.listener = self._on_trace_event

    def _print_event(self, what: str) -> None:
        self._tell(f"{self._world.loop.now:9.3f} s  {what}")

    # ---- the state

    def _on_newer_state(
        self, before: View | None, view: View, touched: Sequence[Touched] | None
    ) -> None:
        for service in view.services().values():
            self._names[service.id] = service.name
        records = (
            _list_all_keys(view)
            if touched is None
            else dict.fromkeys((change.kind, change.id) for change in touched)
        )
        for kind, identity in records:
            old = _find_record(before, kind, identity)
            new = _find_record(view, kind, identity)
            if old != new and self._is_about(old or new):
                text = f"{kind} {identity} is gone" if new is None else _describe_record(view, new)
                self._print_event(f"{view.index:5}: {text}{self._describe_owner(new)}")

    def _is_about(self, record: Task | Service | Node | None) -> bool:
        match record:
            case Task():
                names: tuple[str, ...] = (
                    record.id,
                    record.service_id,
                    self._names.get(record.service_id, ""),
                )
            case Service():
                names = (record.id, record.name)
            case Node():
                names = (record.id, record.hostname)
            case None:
                return False
        return any(name.startswith(self._about) for name in names)

    def _describe_owner(self, record: Task | Service | Node | None) -> str:
        return f" ({self._names.get(record.service_id)})" if isinstance(record, Task) else ""

    # ---- the world

    def _on_trace_event(self, _now: Seconds, parts: tuple[object, ...]) -> None:
        is_printed = parts[0] in _ALWAYS_PRINTED
        if parts[0] in ("engine", "acknowledged", "refused", "operation"):
            is_printed = any(self._about in str(part) for part in parts[1:])
        if is_printed:
            self._print_event("       " + " ".join(map(str, parts)))


def _list_all_keys(view: View) -> Iterator[tuple[Kind, str]]:
    """Yield the key of every record. After a snapshot, any of them may have changed."""
    yield from ((Kind.NODE, node_id) for node_id in view.nodes())
    yield from ((Kind.SERVICE, service_id) for service_id in view.services())
    yield from ((Kind.TASK, task.id) for task in view.tasks())


def _find_record(view: View | None, kind: Kind, identity: str) -> Task | Service | Node | None:
    if view is None:
        return None
    match kind:
        case Kind.TASK:
            return view.task(identity)
        case Kind.SERVICE:
            return view.service(identity)
        case Kind.NODE:
            return view.node(identity)
        case _:
            return None


def _describe_record(view: View, record: Task | Service | Node) -> str:
    match record:
        case Task():
            node = view.node(record.node_id)
            status = record.status
            place = node.hostname if node else record.node_id or "no node"
            words = f"{status.message} {status.err}".strip()
            return (
                f"task {record.id} of spec {record.spec_version} on {place}: {record.state}, "
                f"to be {record.desired_state}; {words}"
            )
        case Service():
            update_status = record.update_status
            update = f"{update_status.state}: {update_status.message}" if update_status else "none"
            return f"service {record.id} {record.name}: spec {record.spec_version}, update {update}"
        case Node():
            parts = (record.status.state, record.spec.availability, record.spec.role, record.role)
            words = f"{record.status.message} labels {dict(record.spec.labels)} {record.member}"
            return f"node {record.id} {record.hostname}: {', '.join(parts)}; {words}"
