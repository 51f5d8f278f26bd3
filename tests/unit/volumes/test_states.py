"""Who uses a volume, by the records and by what its node says."""

import pytest

from tests.unit.dispatcher.cluster import spec
from tests.unit.dispatcher.scheduler.helpers.stateful import places, started, sticky
from tests.unit.volumes.helpers.states import mounting, seen


def test_a_volume_is_in_use_by_tasks_and_containers_that_run() -> None:
    cluster, homes = started(spec(1, container_spec=mounting("data")))
    running = (f"web.1.{cluster.running()[0].id}", "by-hand")
    assert seen(cluster, homes[1], "data", running=running) == ("in use", "by-hand", "web.1")


def test_a_volume_is_an_orphan_only_if_no_service_or_container_has_it() -> None:
    cluster, homes = started(spec(1, container_spec=mounting("data")))
    ended = (f"web.1.{cluster.running()[0].id}",)
    assert seen(cluster, homes[1], "data") == ("idle", "web")
    assert seen(cluster, homes[1], "other", stopped=("by-hand",)) == ("idle", "by-hand")
    assert seen(cluster, homes[1], "other", stopped=ended) == ("orphan",)
    cluster.remove("web")
    cluster.settle()
    assert seen(cluster, homes[1], "data") == ("orphan",)


@pytest.mark.parametrize(
    ("template", "second"),
    [
        ("data-{{.Task.Slot}}", "data-2"),
        ("pg16-{{ordinal .Task.Slot}}-v3", "pg16-1-v3"),
        ("{{.Service.Name}}{{.Task.Slot}}", "web2"),
    ],
)
def test_a_slot_keeps_its_volume_at_home_and_leaves_old_copies_elsewhere(
    template: str, second: str
) -> None:
    wanted = sticky(2, container_spec=mounting(template))
    cluster, homes = started(wanted)
    cluster.deploy(sticky(0, container_spec=mounting(template)))
    assert places(cluster) == {}
    assert seen(cluster, homes[2], second) == ("idle", "web.2")
    assert seen(cluster, homes[1], second) == ("old copy", "web.2")
    assert seen(cluster, homes[1], second, driver="nfs") == ("idle", "web.2")
    assert seen(cluster, homes[2], second + "x") == ("orphan",)


def test_one_name_for_all_slots_is_an_old_copy_only_where_no_slot_lives() -> None:
    cluster, homes = started(sticky(2, container_spec=mounting("data")))
    (other,) = cluster.tables.nodes().keys() - set(homes.values())
    assert seen(cluster, homes[2], "data") == ("idle", "web")
    assert seen(cluster, other, "data") == ("old copy", "web")
    cluster.deploy(sticky(0, container_spec=mounting("data")))
    assert seen(cluster, homes[2], "data") == ("idle", "web")


def test_a_name_with_the_node_is_expanded_for_that_node() -> None:
    cluster, _ = started(spec(None, container_spec=mounting("logs-{{.Node.Hostname}}")))
    one, other, _ = cluster.tables.nodes().values()
    assert seen(cluster, one.id, f"logs-{one.hostname}") == ("idle", "web")
    assert seen(cluster, one.id, f"logs-{other.hostname}") == ("orphan",)
