"""The helpers of `test_events` that other tests use too."""

from collections.abc import Callable, Sequence

from swarmd.api.docker.events import EventLog
from swarmd.model.ids import RequestID, ServiceID, Version
from swarmd.model.service import Service, StoredSpec, UpdateStatus
from swarmd.model.spec import ContainerSpec, Replicated, ServiceMode, ServiceSpec, TaskSpec
from swarmd.ports import Timestamp
from swarmd.store.apply import Touched, apply
from swarmd.store.entry import FEATURE_LEVEL, Change, Entry, PutService, PutSpec
from swarmd.store.tables import Tables
from swarmd.store.view import View
from swarmd.wire.events import Event

BEGAN = 1000
WEB = ServiceID("web-id")
Watcher = Callable[[Sequence[Touched] | None], None]


def entry(at: Timestamp, *changes: Change) -> Entry:
    return Entry(
        feature_level=FEATURE_LEVEL,
        proposer="n1",
        request_id=RequestID(""),
        time=at,
        changes=changes,
    )


class FakeStore:
    """Tables to which entries are applied in batches."""

    def __init__(self) -> None:
        self.tables = Tables()
        self.watchers: list[Watcher] = []

    def glance(self) -> View:
        return self.tables

    def now(self) -> Timestamp:
        return BEGAN

    def watch(self, watcher: Watcher, /) -> Callable[[], None]:
        self.watchers.append(watcher)
        return lambda: self.watchers.remove(watcher)

    def commit(self, *changes: Change, at: Timestamp = BEGAN + 1) -> None:
        touched = apply(self.tables, Version(self.tables.index + 1), entry(at, *changes))
        for watcher in self.watchers:
            watcher(touched)


def followed(store: FakeStore) -> tuple[EventLog, list[Event]]:
    log = EventLog()
    heard = list[Event]()
    log.follow(store)
    log.listen(heard.append)
    return log, heard


def put_service(
    version: int, image: str, replicas: int, status: UpdateStatus | None = None
) -> tuple[Change, ...]:
    spec = ServiceSpec(
        name="web",
        labels={},
        task_template=TaskSpec(container_spec=ContainerSpec(image=image), force_update=0),
        mode=ServiceMode(replicated=Replicated(replicas=replicas)),
    )
    stored = StoredSpec(service_id=WEB, version=Version(version), spec=spec)
    service = Service(id=WEB, name="web", spec_version=Version(version), update_status=status)
    return PutSpec(record=stored), PutService(record=service)
