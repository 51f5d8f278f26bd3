"""The helpers of `test_quota` that other tests use too."""

import msgspec

from swarmd.api.writes import service as decide_service
from swarmd.api.writes.quota import changed, check_quotas
from swarmd.model.ids import RequestID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import (
    Limits,
    ResourceRequirements,
    ServiceSpec,
)
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import GIB
from tests.unit.dispatcher.scene import Scene, release


def sized(image: str, replicas: int | None, gib: float = 1, **parts: object) -> ServiceSpec:
    limits = ResourceRequirements(limits=Limits(memory_bytes=int(gib * GIB)))
    made = release(image, replicas, **{"resources": limits, **parts})
    return msgspec.structs.replace(made, labels={**made.labels, NAMESPACE_LABEL: "shop"})


class Limited(Scene):
    """A scene whose stack has a quota of 3 GiB."""

    def __init__(self, *specs: ServiceSpec) -> None:
        super().__init__(*specs)
        self.limit(3)

    def limit(self, gib: int) -> None:
        self.write(lambda view, _now: changed(view, "shop", {"memory_bytes": gib * GIB}))

    def errors(self, name: str = "web") -> list[str]:
        return [task.status.err for task in self.tasks(name) if task.state is TaskState.PENDING]

    def check_new(self, wanted: ServiceSpec) -> None:
        view = self.tables.view()
        changes = decide_service.create(RequestID("new"), wanted, "")(view, self.now)
        check_quotas(view, changes, self.now)
