"""Where a slot may start after it has lost its home, as the control passes decide it."""

import re

import pytest
from msgspec.structs import replace

from swarmd.api.writes import node as node_writes
from swarmd.model.cluster import HOUR
from swarmd.model.settings import home_label
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.operation import Action, Backup, Mode, Phase
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.store.entry import Delete, Kind, PutOperation
from swarmd.volumes.requests import queued
from swarmd.volumes.schedule import due
from tests.unit.dispatcher.scheduler.helpers.relations import Checked
from tests.unit.dispatcher.scheduler.helpers.stateful import places, sticky

HOME = home_label("web", 1)
SHARED = {SHARED_HOME: "web"}


def with_volume(replicas: int = 1, labels: dict[str, str] | None = None) -> ServiceSpec:
    spec = sticky(replicas, labels)
    mounts = (Mount(type="volume", source="data", target="/d"),)
    container = replace(spec.task_template.container_spec, mounts=mounts)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


class Moved(Checked):
    """Slot 1 of a service that is not deployed has moved from `old` to `home`."""

    def __init__(self) -> None:
        super().__init__()
        self.old, self.home, self.fresh = self.tables.nodes()
        self.set_labels(self.old, HOME)
        self.set_labels(self.home, HOME)
        self.set_labels(self.old)

    def set_labels(self, node_id: str, *labels: str) -> None:
        self.pass_time(1)
        spec = replace(self.tables.nodes()[node_id].spec, labels=dict.fromkeys(labels, "yes"))
        self.commit(
            *node_writes.update(node_id, self.tables.index, spec, {})(self.tables, self.now)
        )

    def remove_node(self, node_id: str) -> None:
        self.commit(*node_writes.remove(node_id, force=True)(self.tables, self.now))

    def record_backup(self) -> None:
        operation = queued(self.tables, Action.BACKUP, "web", 1, "run", self.now)
        backup = Backup(id="a" * 64, mode=Mode.LIVE, slot=1, at=self.now)
        self.commit(PutOperation(record=replace(operation, phase=Phase.DONE, backup=backup)))

    def tidy(self) -> None:
        self.commit(*due(self.tables, self.now + 2 * HOUR))


@pytest.mark.parametrize("labels", [None, SHARED])
@pytest.mark.parametrize("is_released_first", [False, True])
def test_no_slot_of_a_service_that_is_created_again_takes_the_old_copy(
    labels: dict[str, str] | None, is_released_first: bool
) -> None:
    cluster = Moved()
    if is_released_first:
        cluster.set_labels(cluster.home)
    if is_released_first and labels:  # as after `down`; `down --volumes` removes this label too
        cluster.set_labels(cluster.old, old_copy_label("data"))
    cluster.remove_node(cluster.home)
    cluster.tidy()
    cluster.deploy(with_volume(2, labels))
    assert places(cluster) == {1: cluster.fresh, 2: cluster.fresh}


def test_a_removed_service_still_awaits_its_restore_hours_later() -> None:
    cluster = Moved()
    cluster.record_backup()
    cluster.tidy()
    cluster.remove_node(cluster.home)
    cluster.tidy()
    cluster.deploy(with_volume(2, SHARED))
    assert not places(cluster)
    assert re.search("To restore web.1 .*`swarmd volume restore --lost`", cluster.explained())


def test_a_project_that_was_removed_with_its_volumes_may_start_anywhere() -> None:
    cluster = Moved()
    cluster.set_labels(cluster.home)
    cluster.down(cluster.home)
    cluster.down(cluster.fresh)
    cluster.deploy(with_volume(1, SHARED))
    assert (places(cluster), cluster.tables.losses()) == ({1: cluster.old}, {})


def test_a_running_slot_loses_nothing_with_its_label() -> None:
    cluster = Moved()
    cluster.deploy(with_volume())
    cluster.set_labels(cluster.home)
    assert (places(cluster), cluster.tables.losses()) == ({1: cluster.home}, {})


def test_a_loss_that_protects_nothing_is_forgotten() -> None:
    cluster = Moved()
    cluster.remove_node(cluster.home)
    cluster.commit(Delete(kind=Kind.NODE, id=cluster.old))
    cluster.tidy()
    assert not cluster.tables.losses()
