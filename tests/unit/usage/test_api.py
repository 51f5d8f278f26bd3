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
    async def series(*_: object) -> object:
        return Series(connections=recorded), ["n1"]

    cluster = FakeCluster()
    await cluster.found()
    web = await Api(cluster).create(service(**parts))
    handlers = UsageHandlers(cluster.view, lambda: SimpleNamespace(series=series))
    assert json.loads((await handlers.of_service(request(id=web))).body)["Connections"] == shown
