"""What is told before a change is what comes of it, when nothing else moves."""

from collections.abc import Sequence

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from swarmd.api.writes import service as decide_service
from swarmd.explain.differences import (
    Difference,
    FieldChange,
    TaskChange,
    beyond,
    differences,
)
from swarmd.explain.fast_forward import fast_forwarded
from swarmd.explain.forecast import HORIZON, Forecast
from swarmd.model.ids import RequestID
from swarmd.model.node import Availability
from swarmd.model.service import Service
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    Driver,
    Mount,
    ServiceSpec,
    UpdateConfig,
    UpdateOrder,
    VolumeOptions,
)
from swarmd.store.entry import Change, Delete, Kind, PutNode
from swarmd.store.view import View
from tests.unit.dispatcher.cluster import GIB, Cluster, constraints, spec
from tests.unit.dispatcher.scheduler.helpers.place import reserved

START_FIRST = UpdateConfig(parallelism=1, max_failure_ratio=0.0, order=UpdateOrder.START_FIRST)


def asked(view: View, now: int, wanted: ServiceSpec) -> Sequence[Change]:
    """As a client creates or updates it."""
    known = view.id_by_name("service", wanted.name)
    if known is None:
        return decide_service.create(RequestID(f"r{view.index}"), wanted, "")(view, now)
    return decide_service.update(known, view.index, wanted, "", auth_from="spec")(view, now)


def told(cluster: Cluster, *wanted: ServiceSpec | Change) -> dict[str, Difference]:
    """By name, what the changes would do; the cluster stays as it is."""
    before = cluster.tables.view()
    index = cluster.tables.index
    forecast = Forecast(before, cluster.now)
    for one in wanted:
        changes = (
            asked(forecast.view(), forecast.now, one) if isinstance(one, ServiceSpec) else [one]
        )
        forecast.change(*changes)
        list(forecast.decide())
    requested = forecast.view()
    list(forecast.run())
    assert cluster.tables.index == index
    found = differences(before, requested, forecast.view(), forecast.least)
    return {one.name: one for one in found if one is not None}


def places(cluster: Cluster, name: str) -> dict[str, str | None]:
    """Task → hostname, as a plan names them."""
    return {
        f"{name}.{task.slot}" if task.slot else f"{name} {task.node_id}": f"host-{task.node_id}"
        for task in cluster.running(name)
    }


def image(name: str, **parts: object) -> ServiceSpec:
    return spec(container_spec=ContainerSpec(image=name), **parts)


SPECS = st.builds(
    lambda number, replicas, picture, where, order: spec(
        None if number == 3 else replicas,
        name=f"s{number}",
        container_spec=ContainerSpec(image=picture),
        placement=constraints(where) if where else None,
        update_config=order,
        resources=reserved(memory=GIB),
    ),
    st.integers(0, 3),
    st.integers(0, 5),
    st.sampled_from(("one", "two")),
    st.sampled_from(("", "node.id!=n1", "node.id==n2")),
    st.sampled_from((None, START_FIRST)),
)


@pytest.mark.slow
@settings(max_examples=50)
@given(st.lists(SPECS, max_size=4), SPECS)
def test_tasks_stop_and_start_where_it_was_said(
    there: list[ServiceSpec], coming: ServiceSpec
) -> None:
    """One change: of several at once, it is a matter of whose containers stop first."""
    cluster = Cluster(nodes=3)
    for one in there:
        cluster.ask(one)
        cluster.pass_time(60)
    before = {f"s{number}": places(cluster, f"s{number}") for number in range(4)}
    said = told(cluster, coming)
    cluster.ask(coming)
    cluster.pass_time(600)
    for name, was in before.items():
        is_ = places(cluster, name)
        if name not in said:
            assert is_ == was
        elif name == "s3":
            hosts = set(was.values()) - {task.before for task in said[name].tasks}
            assert set(is_.values()) == hosts | {t.after for t in said[name].tasks if t.after}
        else:
            changed = {task.task: task.after for task in said[name].tasks}
            expected = {task: host for task, host in {**was, **changed}.items() if host}
            assert is_ == expected


@pytest.mark.parametrize(("replicas", "task"), [(None, "web"), (1, "web.1")])
def test_a_waiting_task_that_gets_room_is_told_to_start(replicas: int | None, task: str) -> None:
    """A global service's task has its node while it waits."""
    cluster = Cluster(nodes=1)
    large = reserved(memory=5 * GIB)
    for one in (spec(1, name="first", resources=large), spec(replicas, resources=large)):
        cluster.ask(one)
        cluster.pass_time(60)
    assert not cluster.running("web")
    found = told(cluster, spec(0, name="first", resources=large))
    assert found["web"].tasks == (TaskChange(task=task, after="host-n1"),)


def test_each_key_that_differs_is_told_and_no_other() -> None:
    cluster = Cluster(nodes=3)
    labels = {"com.docker.stack.image": "one"}
    cluster.ask(image("one", labels=labels))
    cluster.pass_time(60)
    assert told(cluster, image("one", labels=labels)) == {}
    assert told(cluster, image("one")) == {}, "what stacks note for themselves is nobody's news"

    found = told(cluster, image("two", placement=constraints("node.id!=n9"), labels={"a": "b"}))
    assert found["web"].action == "update"
    assert found["web"].fields == (
        FieldChange(field="image", before="one", after="two"),
        FieldChange(field="deploy.labels.a", after="b"),
        FieldChange(field="deploy.placement.constraints", after="node.id!=n9"),
    )


def test_a_service_that_is_made_and_one_that_goes() -> None:
    cluster = Cluster(nodes=2)
    old = cluster.ask(spec(2, name="old"))
    cluster.pass_time(60)
    found = told(cluster, Delete(kind=Kind.SERVICE, id=old.id), spec(1, name="new"))
    assert [(one.name, one.action) for one in found.values()] == [
        ("new", "create"),
        ("old", "remove"),
    ]
    assert [(task.before, task.after) for task in found["old"].tasks] == [
        ("host-n1", None),
        ("host-n2", None),
    ]
    assert found["new"].fields == (FieldChange(field="image", after="busybox"),)


@pytest.mark.parametrize(
    ("replicas", "order", "has_gap"),
    [(1, None, True), (2, None, False), (1, START_FIRST, False)],
)
def test_a_moment_without_any_task_is_foreseen(
    replicas: int, order: UpdateConfig | None, has_gap: bool
) -> None:
    cluster = Cluster(nodes=2)
    cluster.ask(spec(replicas))
    cluster.pass_time(60)
    found = told(
        cluster, spec(replicas, container_spec=ContainerSpec(image="two"), update_config=order)
    )
    assert found["web"].has_gap is has_gap


def test_what_does_not_fit_is_told_with_the_reason_and_the_way_out() -> None:
    cluster = Cluster(nodes=2)
    found = told(
        cluster,
        spec(5, resources=reserved(memory=5 * GIB)),
        spec(1, name="picky", placement=constraints("node.labels.disk==ssd")),
    )
    assert found["web"].waiting == 3
    assert "insufficient resources on 2 nodes" in found["web"].reason
    assert found["picky"].remedy == (
        "swarmd node update --label-add disk=ssd NODE;    # choose NODE from host-n1, host-n2"
    )


def test_an_update_that_waits_for_room_leaves_the_others_as_they_are() -> None:
    cluster = Cluster(nodes=2)
    cluster.ask(spec(2, resources=reserved(memory=5 * GIB)))
    cluster.pass_time(60)
    bigger = spec(3, container_spec=ContainerSpec(image="two"), resources=reserved(memory=5 * GIB))
    found = told(cluster, bigger)["web"]
    assert (found.waiting, found.outdated, found.tasks) == (1, 2, ())
    cluster.ask(bigger)
    cluster.pass_time(600)
    assert {task.spec_version for task in cluster.running()} == {1}


def test_a_node_that_is_drained_is_a_change_and_the_tasks_that_move_are_its_consequence() -> None:
    cluster = Cluster(nodes=2)
    cluster.ask(spec(2))
    cluster.pass_time(60)
    node = cluster.tables.nodes()["n1"]
    drained = msgspec.structs.replace(node.spec, availability=Availability.DRAIN)
    found = told(cluster, PutNode(record=msgspec.structs.replace(node, spec=drained)))
    assert found["host-n1"].fields == (
        FieldChange(field="availability", before="active", after="drain"),
    )
    assert found["web"].action == ""
    assert [(task.before, task.after) for task in found["web"].tasks] == [("host-n1", "host-n2")]


def test_nobody_who_drains_a_node_is_advised_to_open_it() -> None:
    cluster = Cluster(nodes=2)
    cluster.ask(spec(1, placement=constraints("node.id==n1")))
    cluster.pass_time(60)
    node = cluster.tables.nodes()["n1"]
    drained = msgspec.structs.replace(node.spec, availability=Availability.DRAIN)
    web = told(cluster, PutNode(record=msgspec.structs.replace(node, spec=drained)))["web"]
    assert (web.waiting, web.remedy) == (1, "")


def test_a_volume_that_stays_on_its_node_is_told_as_the_task_leaves_it() -> None:
    shared = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs"}))
    mounts = (
        Mount(source="data", target="/data"),
        Mount(source="films", target="/films", volume_options=shared),
        Mount(type="bind", source="/etc", target="/etc"),
    )
    cluster = Cluster(nodes=2)
    container = ContainerSpec(image="one", mounts=mounts)
    first = spec(1, container_spec=container, labels={"swarmd.sticky": "no"})
    cluster.ask(first)
    cluster.pass_time(60)
    assert (
        told(cluster, msgspec.structs.replace(first, labels={**first.labels, "a": "b"}))[
            "web"
        ].left_volumes
        == ()
    )
    (place,) = cluster.nodes_of()
    template = msgspec.structs.replace(
        first.task_template, placement=constraints(f"node.id!={place}")
    )
    moved = told(cluster, msgspec.structs.replace(first, task_template=template))["web"]
    assert (moved.left_volumes, moved.has_data, moved.is_sticky) == (("data",), True, False)


def test_what_an_update_under_way_would_do_anyway_is_nobody_s_consequence() -> None:
    before = TaskChange(task="web.1", before="a", after="b")
    after = TaskChange(task="web.2", before="a", after="b")
    own = Difference(kind="service", name="api", action="update", tasks=(before,))
    web = Difference(kind="service", name="web", tasks=(before, after))
    assert beyond([own, web], [own, web]) == [own]
    usual = msgspec.structs.replace(web, tasks=(before,))
    assert beyond([web], [usual]) == [msgspec.structs.replace(web, tasks=(after,))]


@pytest.mark.slow
def test_a_long_update_is_followed_in_larger_steps_to_its_end() -> None:
    def ready(cluster: Cluster, count: int, delay: int = 0) -> tuple[View, Service]:
        slow = UpdateConfig(parallelism=1, max_failure_ratio=0.0, delay=delay)
        cluster.deploy(spec(count, update_config=slow))
        cluster.pass_time(60)
        other = spec(count, container_spec=ContainerSpec(image="two"), update_config=slow)
        forecast = Forecast(cluster.tables.view(), cluster.now)
        forecast.change(*asked(forecast.view(), forecast.now, other))
        view = forecast.view()
        return view, next(iter(view.services().values()))

    view, _ = ready(Cluster(nodes=3), 10)
    assert fast_forwarded(view, HORIZON) == ([], True)

    view, service = ready(Cluster(nodes=3), 10, delay=600 * SECOND)
    (shorter,), is_exact = fast_forwarded(view, HORIZON)
    assert is_exact
    assert shorter.record.spec.update_config == UpdateConfig(parallelism=1, max_failure_ratio=0.0)

    view, service = ready(Cluster(nodes=200), 300)
    (shorter,), is_exact = fast_forwarded(view, HORIZON)
    assert not is_exact
    forecast = Forecast(view, view.time)
    forecast.change(shorter)
    list(forecast.run())
    tasks = forecast.view().tasks_of(service.id).values()
    assert sum(t.is_wanted and t.is_running and t.spec_version == 2 for t in tasks) == 300
