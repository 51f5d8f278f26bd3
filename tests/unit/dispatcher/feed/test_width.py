"""The parts of one network or one service cost no step for each other network or service."""

import sys

import pytest

from swarmd.dispatcher.feed.build import parts_of, service_parts
from swarmd.model.ids import NetworkID
from swarmd.model.spec import EndpointSpec, PortConfig
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network

OTHERS = 40
PUBLISHED = EndpointSpec(ports=(PortConfig(target_port=80),))


def count_lines(list_parts, others: int) -> int:
    cluster = Cluster(nodes=1)
    with_network(cluster, "a")
    cluster.deploy(spec(1, networks=attached("a"), endpoint_spec=PUBLISHED))
    for name in (f"other{number}" for number in range(others)):
        with_network(cluster, name)
        cluster.deploy(spec(0, name=name, networks=attached(name)))
    cluster.settle()
    view = cluster.tables.view()
    events = []

    def trace(_frame, event, _argument):
        events.append(event)
        return trace

    former = sys.gettrace()
    sys.settrace(trace)
    try:
        assert list(list_parts(view))
    finally:
        sys.settrace(former)
    return len(events)


@pytest.mark.parametrize(
    "list_parts",
    [
        lambda view: parts_of(view, NetworkID("a")),
        lambda view: service_parts(view, view.service_named("web")),
    ],
    ids=["network", "published service"],
)
def test_others_cost_nothing(list_parts) -> None:
    assert count_lines(list_parts, OTHERS) < count_lines(list_parts, 0) + OTHERS
