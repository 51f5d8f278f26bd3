"""A list of services reuses the last one's work, and still shows every change."""

import pytest
from msgspec.structs import replace

from swarmd.api.docker import services
from swarmd.model.network import IPAMConfig
from swarmd.store.entry import PutNetwork, PutService, PutSpec
from tests.unit.api.fake_cluster import Api, service


@pytest.fixture
async def web(api: Api) -> str:
    """A service with a virtual address that has been listed once."""
    ports = [{"TargetPort": 80, "PublishedPort": 8080}]
    identity = await api.create(service(EndpointSpec={"Ports": ports}))
    await api.cluster.settle()
    await api.get("service_list")
    return identity


@pytest.mark.parametrize("changed", ["service", "spec", "network"])
async def test_a_list_shows_a_change_of_any_record(api: Api, web: str, changed: str) -> None:
    view = api.cluster.view()
    before = await api.get("service_inspect", web)
    record = view.services()[web]
    network = view.networks()["ingressid"]
    stored = view.current(record)
    changes = {
        "service": PutService(record=replace(record, virtual_ips=())),
        "spec": PutSpec(record=replace(stored, spec=replace(stored.spec, labels={"c": "d"}))),
        "network": PutNetwork(record=replace(network, subnets=(IPAMConfig(subnet="10.0.0.0/16"),))),
    }
    await api.cluster.commit(changes[changed])
    after = await api.get("service_inspect", web)
    assert after != before
    assert await api.get("service_list") == [after]


async def test_a_list_converts_only_the_services_that_changed(
    api: Api, web: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    converted = []
    shown = services.shown
    monkeypatch.setattr(
        services, "shown", lambda one, *rest: converted.append(one.id) or shown(one, *rest)
    )
    other = await api.create(service("other"))
    assert [one["ID"] for one in await api.get("service_list", status="true")] == [web, other]
    assert converted == [other]
