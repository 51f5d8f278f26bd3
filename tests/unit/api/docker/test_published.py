"""Published ports that others have: services, and swarmd itself."""

import msgspec
import pytest

from swarmd.store.entry import PutNode
from tests.unit.api.fake_cluster import Api, service

PORT = {"TargetPort": 80, "PublishedPort": 8080}


async def test_two_host_published_ports_do_not_conflict(api: Api) -> None:
    """They are on different nodes, or the scheduler finds none."""
    ports = {"Ports": [{**PORT, "PublishMode": "host"}]}
    await api.create(service("a", EndpointSpec=ports))
    await api.create(service("b", EndpointSpec=ports))
    refusal = await api.refused("service_create", body=service("c", EndpointSpec={"Ports": [PORT]}))
    assert refusal[1].endswith("as a host-published port")


@pytest.mark.parametrize("mode", ["ingress", "host"])
@pytest.mark.parametrize("port", ["2377/tcp", "7946/udp", "4789/udp"])
async def test_a_port_that_swarmd_has_on_every_node_is_not_published(
    api: Api, port: str, mode: str
) -> None:
    number, protocol = port.split("/")
    own = {**PORT, "PublishedPort": int(number), "Protocol": protocol, "PublishMode": mode}
    status, message = await api.refused(
        "service_create", body=service(EndpointSpec={"Ports": [own]})
    )
    assert status == 400
    assert f"port {port} cannot be published" in message
    other = {**own, "Protocol": "udp" if protocol == "tcp" else "tcp"}
    await api.create(service(EndpointSpec={"Ports": [other]}))


async def test_a_service_that_has_such_a_port_from_before_can_be_changed(api: Api) -> None:
    own = service(EndpointSpec={"Ports": [{**PORT, "PublishedPort": 2378}]})
    await api.create(own)
    leader = api.cluster.tables.node("n1")
    assert leader is not None
    member = msgspec.structs.replace(leader.member, address="10.1.0.1:2378")
    await api.cluster.commit(PutNode(record=msgspec.structs.replace(leader, member=member)))
    query = {"version": str(api.cluster.tables.index)}
    answer = await api.ask("service_update", id="web", body={**own, "Labels": {}}, query=query)
    assert answer.status == 200, answer
