"""What holds of the leader's mind whatever happens."""

from hypothesis import given, settings

from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.model.node import Availability, NodeState
from tests.unit.dispatcher.cluster import Cluster
from tests.unit.dispatcher.control.helpers.properties import EVENTS, check_job, happen


@given(EVENTS)
@settings(max_examples=60)
def test_processing_dirty_services_equals_processing_all(
    events: list[tuple[str, int, int]],
) -> None:
    """After every event a look at everything finds nothing that a look at the dirty left undone."""
    cluster = Cluster()
    for event in events:
        happen(cluster, event)
        everything = WorkQueue()
        everything.everything(cluster.tables)
        dirty_set = everything.take(cluster.tables, cluster.now)
        assert control(cluster.tables.view(), dirty_set, cluster.now).changes == (), event


@given(EVENTS)
@settings(max_examples=40)
def test_in_the_end_every_service_that_fits_runs(events: list[tuple[str, int, int]]) -> None:
    """Whatever happened: heal all nodes, let time pass, and the specs are fulfilled."""
    cluster = Cluster()
    for event in events:
        happen(cluster, event)
    for name in ("n1", "n2", "n3"):
        cluster.change_node(name, state=NodeState.READY, availability=Availability.ACTIVE)
    cluster.pass_time(200)
    for service in cluster.tables.services().values():
        wants = cluster.tables.spec(service)
        if service.job is not None:
            check_job(cluster, service)
            continue
        if service.update_status is not None and service.update_status.state.is_paused:
            continue
        slots = 3 if wants.slots is None else wants.slots
        running = cluster.running(wants.name)
        assert len(running) == slots, service
        assert len({task.slot_key for task in running}) == slots
        newest = cluster.tables.id_by_name("config", "site")
        for reference in wants.task_template.container_spec.configs:
            assert reference.config_id == newest, "services follow their configs"


@given(EVENTS)
@settings(max_examples=20)
def test_the_same_state_and_time_give_the_same_plan(events: list[tuple[str, int, int]]) -> None:
    """Byte for byte, so that a plan can be explained, replayed and tried dry."""
    cluster = Cluster()
    for event in events:
        happen(cluster, event)
    everything = WorkQueue()
    everything.everything(cluster.tables)
    dirty_set = everything.take(cluster.tables, cluster.now)
    later = cluster.now + 10**10
    first = control(cluster.tables.view(), dirty_set, later)
    assert control(cluster.tables.view(), dirty_set, later) == first
