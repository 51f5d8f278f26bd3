"""A request about one network or one stack makes no call for each other service."""

import cProfile

import pytest

from swarmd.model.names import NAMESPACE_LABEL
from tests.unit.api.docker.helpers.networks import create
from tests.unit.api.fake_cluster import Api, FakeCluster, request, service

OTHERS = 60


async def inspect_network(api):
    assert await api.nouns.networks.list(request(id="lone", query={"verbose": "true"}))


async def remove_network(api):
    assert (await api.nouns.networks.remove("lone", request())).status == 204


async def list_stack(api):
    (listed,) = await api.get("service_list", filters={"label": [f"{NAMESPACE_LABEL}=shop"]})
    assert listed["Spec"]["Name"] == "shop_web"


async def count_calls(ask, others):
    api = Api(FakeCluster())
    await api.cluster.found()
    await create(api, {"Name": "lone", "Driver": "overlay"})
    await api.create(service("shop_web", 0, Labels={NAMESPACE_LABEL: "shop"}))
    for number in range(others):
        await api.create(service(f"other{number}", 0))
    with cProfile.Profile(builtins=False) as profile:
        await ask(api)
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize("ask", [inspect_network, remove_network, list_stack])
async def test_other_services_cost_nothing(ask):
    await count_calls(ask, 0)  # it imports what is needed
    assert await count_calls(ask, OTHERS) < await count_calls(ask, 0) + OTHERS
