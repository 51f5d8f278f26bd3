"""Services follow their configs and secrets."""

import pytest

from swarmd.api.writes import service as decide_service
from swarmd.errors import SequenceError
from swarmd.model.ids import RequestID
from swarmd.model.service import Service
from swarmd.model.spec import SECOND, ServiceSpec
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.revisions import revisions, web


def service(cluster: Cluster) -> Service:
    return cluster.tables.service("svc-web")


def update(cluster: Cluster, changed: ServiceSpec, version: int) -> None:
    """As a client asks for it."""
    decide = decide_service.update("svc-web", version, changed, "", auth_from="spec")
    cluster.commit(*decide(cluster.tables.view(), cluster.now))


def running(config: str = "c1") -> Cluster:
    cluster = Cluster()
    cluster.edit(config)
    cluster.deploy(web(config))
    cluster.pass_time(30)
    assert revisions(cluster) == {config: 2}
    return cluster


def test_a_service_gets_new_data_ten_seconds_after_it_came() -> None:
    cluster = running()
    cluster.edit("c2")
    cluster.pass_time(9)
    assert revisions(cluster) == {"c1": 2}
    cluster.pass_time(30)
    assert revisions(cluster) == {"c2": 2}
    assert cluster.tables.config("c1"), "the previous spec names it"


def test_repeated_data_changes_cause_one_update_within_a_minute() -> None:
    cluster = running()
    versions = {service(cluster).spec_version}
    for number in range(2, 12):
        cluster.edit(f"c{number}")
        cluster.pass_time(5)
        versions.add(service(cluster).spec_version)
    assert len(versions) == 1
    for number in range(12, 16):
        cluster.edit(f"c{number}")
        cluster.pass_time(5)
        versions.add(service(cluster).spec_version)
    assert len(versions) == 2
    cluster.pass_time(40)
    assert revisions(cluster) == {"c15": 2}


def test_a_client_that_updates_the_service_first_makes_the_only_update() -> None:
    cluster = running()
    cluster.edit("c2")
    cluster.pass_time(3)
    update(cluster, web("c2"), cluster.tables.index)
    version = service(cluster).spec_version
    cluster.pass_time(60)
    assert revisions(cluster) == {"c2": 2}
    assert service(cluster).spec_version == version


def test_an_update_of_something_else_brings_the_new_data_with_it() -> None:
    """`docker service update --label-add` sends back the revision that it read."""
    cluster = running()
    cluster.edit("c2")
    cluster.pass_time(3)
    update(cluster, web("c1", labels={"a": "b"}), cluster.tables.index)
    version = service(cluster).spec_version
    cluster.pass_time(60)
    assert revisions(cluster) == {"c2": 2}
    assert service(cluster).spec_version == version


def test_a_renewal_neither_conflicts_with_a_client_update_nor_is_undone_by_it() -> None:
    cluster = running()
    read = cluster.tables.index
    cluster.edit("c2")
    cluster.pass_time(30)
    assert revisions(cluster) == {"c2": 2}
    update(cluster, web("c1", labels={"a": "b"}), read)
    cluster.pass_time(30)
    assert revisions(cluster) == {"c2": 2}
    assert cluster.tables.spec(service(cluster)).labels == {"a": "b"}
    with pytest.raises(SequenceError):
        update(cluster, web("c2"), read)


def test_a_reverted_revision_is_kept_until_a_newer_one_is_created() -> None:
    cluster = running()
    cluster.edit("c2")
    cluster.pass_time(90)
    update(cluster, web("c1"), cluster.tables.index)
    cluster.pass_time(60)
    assert revisions(cluster) == {"c1": 2}
    update(cluster, web("c1", labels={"a": "b"}), cluster.tables.index)
    cluster.pass_time(60)
    assert revisions(cluster) == {"c1": 2}, "a later update of something else does not undo it"
    cluster.edit("c3")
    cluster.pass_time(30)
    assert revisions(cluster) == {"c3": 2}


def test_a_client_that_read_a_name_just_before_the_newest_came_gets_the_newest() -> None:
    """Also when the revision that it read is gone: nobody used it."""
    cluster = Cluster()
    cluster.edit("c1")
    cluster.edit("c2")
    assert "c1" not in cluster.tables.configs()
    decide = decide_service.create(RequestID("r"), web("c1"), "")
    cluster.commit(*decide(cluster.tables.view(), cluster.now))
    (stored,) = cluster.tables.all_specs()
    (config,) = stored.spec.task_template.container_spec.configs
    assert config.config_id == "c2"


def test_an_unreferenced_revision_is_deleted() -> None:
    cluster = running()
    for identity, left in (("c2", {"c1", "c2"}), ("c3", {"c2", "c3"}), ("c4", {"c3", "c4"})):
        cluster.edit(identity)
        cluster.pass_time(300)
        kept = set(cluster.tables.configs())
        assert kept - {"c1", "c2"} <= left, "but for what the tasks of the history were made from"
    cluster.remove("web")
    cluster.pass_time(60)
    assert set(cluster.tables.configs()) == {"c4"}


def test_the_previous_spec_is_the_one_with_the_earlier_revision() -> None:
    cluster = running()
    cluster.edit("c2")
    cluster.pass_time(30)
    before = service(cluster).previous_spec_version
    stored = cluster.tables.stored_spec(service(cluster).id, before)
    assert stored.spec.task_template.container_spec.configs[0].config_id == "c1"


def test_new_data_does_not_mark_services_without_payloads_dirty() -> None:
    cluster = Cluster()
    cluster.deploy(spec(1, name="other"))
    cluster.pass_time(10)
    cluster.edit("c1")
    cluster.edit("c2")
    assert not cluster.work_queue.take(cluster.tables, cluster.now + SECOND).services
