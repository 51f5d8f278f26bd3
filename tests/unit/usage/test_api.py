"""What the API says of figures that nobody counts."""

import json
from types import SimpleNamespace

import pytest

from swarmd.api.extensions.usage import UsageHandlers
from swarmd.model.usage import Series
from tests.unit.api.fake_cluster import Api, FakeCluster, request, service


def published(mode: str) -> dict[str, object]:
    return {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishMode": mode}]}}


@pytest.mark.parametrize(
    ("parts", "recorded", "shown"),
    [
        ({}, [0, 0], []),
        (published("host"), [0, 0], []),
        ({}, [3, 0], [3, 0]),
        (published("ingress"), [0, 0], [0, 0]),
    ],
)
async def test_connections_that_are_not_counted_are_not_zero(
    parts: dict[str, object], recorded: list[int], shown: list[int]
) -> None:
    assert (await describe(Series(connections=recorded), **parts))["Connections"] == shown


async def test_latency_is_that_of_all_nodes_answers_together() -> None:
    fast = Series(answers=[90, 99], answer_times=[[90, 99]])
    slow = Series(answers=[15, 1], errors=[5, 0], answer_times=[[], [], [10, 1]], oom_kills=[2])
    found = await describe(Series(cores=[1, 1, 1]).plus(fast).plus(slow))
    assert (found["Answers"], found["Errors"]) == ([0, 105, 100], [0, 5, 0])
    assert (found["LatencyP50Ms"], found["LatencyP95Ms"]) == ([None, 25, 25], [None, 100, 25])
    assert found["OOMKills"] == [0, 0, 2]


async def test_nodes_that_count_no_answers_do_not_claim_that_nothing_failed() -> None:
    assert (await describe(Series(cores=[1], requests=[5])))["Errors"] == []


async def test_surplus_steps_and_classes_of_a_faulty_node_are_left_out() -> None:
    found = await describe(Series(answers=[1], errors=[7, 1], answer_times=[[1e18] * 3] * 32))
    assert (found["Errors"], found["LatencyP95Ms"]) == ([1], [102400])


async def describe(recorded: Series, **parts: object) -> dict[str, object]:
    async def series(*_: object) -> object:
        return recorded, ["n1"]

    cluster = FakeCluster()
    await cluster.found()
    web = await Api(cluster).create(service(**parts))
    handlers = UsageHandlers(cluster.view, lambda: SimpleNamespace(series=series))
    return json.loads((await handlers.of_service(request(id=web))).body)
