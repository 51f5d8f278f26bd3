"""Containers and events of the engine name the cluster's networks as users do."""

import json

import aiohttp
import msgspec
import pytest

from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.networking.dataplane import NO_TASK, Endpoint, PlaneNetwork
from tests.unit.api.parts import Swarm
from tests.unit.engine.fake import FakeEngine, says

ID = "n" * 25
BRIDGE = f"swarmd-{ID}"
SHOP = PlaneNetwork(id=NetworkID(ID), name="shop", vni=1, subnets=("10.0.1.0/24",), endpoints=())


def container(network: str, network_id: str) -> dict[str, object]:
    return {
        "Id": "c",
        "HostConfig": {"NetworkMode": network, "New": 1.50},
        "NetworkSettings": {
            "Networks": {
                network: {"IPAddress": "10.0.1.3", "NetworkID": network_id},
                "own": {"NetworkID": "o"},
            }
        },
    }


async def test_a_container_is_in_the_network_that_the_user_made(
    client: aiohttp.ClientSession, engine: FakeEngine, swarm: Swarm
) -> None:
    swarm.here = [SHOP]
    engine.on("GET /containers/json", lambda: says(json.dumps([container(BRIDGE, "e")])))
    engine.on("GET /containers/c/json", lambda: says(json.dumps(container(BRIDGE, "e"))))
    async with client.get("/containers/json") as answer:
        assert await answer.json() == [container("shop", ID)]
    async with client.get("/containers/c/json") as answer:
        assert await answer.json() == container("shop", ID)
    engine.on("GET /containers/c/json", lambda: says('{"message":"No such container: c"}', 404))
    async with client.get("/containers/c/json") as answer:
        assert (answer.status, await answer.json()) == (404, {"message": "No such container: c"})


async def test_containers_are_found_by_the_networks_name_or_id(
    client: aiohttp.ClientSession, engine: FakeEngine, swarm: Swarm
) -> None:
    swarm.here = [SHOP]
    engine.on("GET /containers/json", lambda: says("[]"))
    for asked in ("shop", ID):
        filters = json.dumps({"network": [asked]})
        async with client.get("/containers/json", params={"filters": filters}) as answer:
            assert answer.status == 200
        sent = json.loads(engine.asked[-1].query["filters"])
        assert set(sent["network"]) == {asked, BRIDGE}


async def test_events_of_a_network_name_it_also_once_the_node_has_left_it(
    client: aiohttp.ClientSession, engine: FakeEngine, swarm: Swarm
) -> None:
    def event(name: str, network_id: str, kind: str) -> dict[str, object]:
        attributes = {"container": "c", "name": name, "type": kind}
        actor = {"ID": network_id, "Attributes": attributes}
        return {"Type": "network", "Action": "disconnect", "Actor": actor, "timeNano": 5}

    engine.on("GET /events", lambda: says(json.dumps(event(BRIDGE, "e", "bridge")) + "\n"))
    for here in ([SHOP], []):
        swarm.here = here
        async with client.get("/events?since=0&until=1") as answer:
            assert json.loads(await answer.text()) == event("shop", ID, "overlay")


async def test_links_that_keep_the_engine_from_answering_are_nobody_s_wish(
    client: aiohttp.ClientSession, engine: FakeEngine, swarm: Swarm
) -> None:
    swarm.here = [SHOP]
    for links, shown in ((["-:web"], None), (["a:b", "-:web"], ["a:b"])):
        end = {"NetworkID": "e", "Links": links}
        document = {"Id": "c", "NetworkSettings": {"Networks": {BRIDGE: end}}}
        engine.on("GET /containers/c/json", lambda d=document: says(json.dumps(d)))  # type: ignore[misc]  # bound now
        async with client.get("/containers/c/json") as answer:
            networks = (await answer.json())["NetworkSettings"]["Networks"]
        assert networks["shop"]["Links"] == shown


@pytest.mark.parametrize(
    ("labels", "servers", "shown"),
    [
        ({}, ["10.0.1.2", "192.0.2.53"], []),
        ({"swarmd.own-dns": ""}, ["10.0.1.2", "192.0.2.53"], ["192.0.2.53"]),
        ({}, ["10.0.1.9"], ["10.0.1.9"]),
    ],
)
async def test_a_plain_container_shows_the_name_servers_that_its_user_chose(
    labels: dict[str, str],
    servers: list[str],
    shown: list[str],
    client: aiohttp.ClientSession,
    engine: FakeEngine,
    swarm: Swarm,
) -> None:
    """An engine asks three servers at most, so a copy of a copy would resolve no external name."""
    node = Endpoint(node_id=NodeID("n1"), task_id=NO_TASK, addresses=("10.0.1.2",))
    swarm.here = [msgspec.structs.replace(SHOP, endpoints=(node,))]
    document = {"Config": {"Labels": labels}, "HostConfig": {"NetworkMode": BRIDGE, "Dns": servers}}
    engine.on("GET /containers/c/json", lambda: says(json.dumps(document)))
    async with client.get("/containers/c/json") as answer:
        assert (await answer.json())["HostConfig"] == {"NetworkMode": "shop", "Dns": shown}


@pytest.mark.parametrize(
    ("mac", "is_shown"), [("02:42:0a:00:01:03", False), ("02:00:00:00:00:07", True)]
)
async def test_a_plain_container_shows_only_a_mac_address_that_its_user_chose(
    mac: str, is_shown: bool, client: aiohttp.ClientSession, engine: FakeEngine, swarm: Swarm
) -> None:
    swarm.here = [SHOP]
    ends = {BRIDGE: {"IPAMConfig": {"IPv4Address": "10.0.1.3"}}}
    document = {"Config": {"MacAddress": mac}, "NetworkSettings": {"Networks": ends}}
    engine.on("GET /containers/c/json", lambda: says(json.dumps(document)))
    async with client.get("/containers/c/json") as answer:
        assert (await answer.json())["Config"]["MacAddress"] == (mac if is_shown else "")
