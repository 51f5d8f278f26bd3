"""Standalone containers that ask for networks of the swarm, by Docker's API."""

import json
from collections.abc import Sequence

import aiohttp
import msgspec
import pytest

from swarmd.errors import NotFoundError, NotPermittedError, SwarmError
from swarmd.model.ids import NetworkID, TaskID
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.networking.standalone import Attached
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from tests.unit.api.parts import Swarm
from tests.unit.engine.fake import FakeEngine, says

OWN = {"Id": "o1", "Name": "mine", "Scope": "local", "Driver": "bridge"}
STANDS = {"Id": "b1", "Name": "swarmd-n1", "Labels": {"swarmd.network": "n1"}}
WEB = PlaneNetwork(id=NetworkID("n1"), name="web", vni=4097, subnets=("10.0.1.0/24",), endpoints=())


class Node:
    """`PlainNode`: one network takes containers."""

    def __init__(self) -> None:
        self.networks: Sequence[PlaneNetwork] = (WEB,)
        self.asked: list[dict[str, str]] = []
        self.released: list[str] = []
        self.settles = 0
        self.refusal: SwarmError | None = None

    async def attach(
        self, network: str, *, identity: str = "", container_id: str = "", address: str = ""
    ) -> Attached:
        asked = {"identity": identity, "container": container_id, "address": address}
        self.asked.append({name: value for name, value in asked.items() if value})
        if self.refusal is not None:
            raise self.refusal
        if network not in ("web", "n1"):
            raise NotFoundError("network", network)
        return Attached(id=TaskID("p1"), network_id=NetworkID("n1"))

    async def endpoints(self, identity: TaskID, network_ids: Sequence[NetworkID]) -> TaskNetworks:
        assert identity == "p1"
        return TaskNetworks(
            endpoints=tuple(
                TaskEndpoint(network=f"swarmd-{i}", addresses=("10.0.1.5",)) for i in network_ids
            ),
            resolver="10.0.1.3",
        )

    def release(self, identity: TaskID) -> None:
        self.released.append(identity)

    async def settle(self) -> None:
        self.settles += 1


@pytest.fixture
def node(engine: FakeEngine, swarm: Swarm) -> Node:
    """This machine is in a swarm."""
    engine.on("GET /networks", lambda: says(msgspec.json.encode([OWN, STANDS])))
    engine.on("POST /containers/create", lambda: says('{"Id":"c"}', 201))
    engine.on("GET /containers/c/json", lambda: says('{"Id":"c1","Config":{"Labels":null}}'))
    swarm.plain = node = Node()
    return node


async def said(client: aiohttp.ClientSession, path: str, body: dict[str, object]) -> str:
    async with client.post(path, json=body) as answer:
        return f"{answer.status} {(await answer.text()).strip()}"


def sent(engine: FakeEngine, path: str) -> bytes:
    """The last body that the engine got there."""
    return next(one.body for one in reversed(engine.asked) if one.path.endswith(path))


@pytest.mark.parametrize("name", ["web", "n1"])
async def test_a_container_is_made_in_the_bridge_that_stands_for_the_network(
    name: str, client: aiohttp.ClientSession, engine: FakeEngine, node: Node
) -> None:
    wish = {"IPAMConfig": {"IPv4Address": "10.0.1.5"}}
    body: dict[str, object] = {
        "HostConfig": {"NetworkMode": name},
        "NetworkingConfig": {"EndpointsConfig": {name: wish}},
    }
    assert await said(client, "/containers/create?name=c", body) == '201 {"Id":"c"}'
    asked = json.loads(sent(engine, "/containers/create"))
    assert asked["HostConfig"]["NetworkMode"] == "swarmd-n1"
    assert list(asked["NetworkingConfig"]["EndpointsConfig"]) == ["swarmd-n1"]
    assert (node.asked, node.released) == ([{"address": "10.0.1.5"}], ["p1"])


async def test_a_refusal_is_the_managers_and_reserves_nothing(
    client: aiohttp.ClientSession, node: Node
) -> None:
    node.refusal = NotPermittedError("network web not manually attachable")
    answer = await said(client, "/containers/create", {"HostConfig": {"NetworkMode": "web"}})
    assert answer.startswith(
        '403 {"message":"failed to set up container networking: network web not'
    )
    assert node.released == []


async def test_a_refusal_names_networks_as_the_user_does(
    client: aiohttp.ClientSession, engine: FakeEngine, node: Node
) -> None:
    engine.on("POST /containers/create", lambda: says('{"message":"no swarmd-n1"}', 404))
    assert await said(client, "/containers/create", {"HostConfig": {"NetworkMode": "web"}}) == (
        '404 {"message":"no web"}'
    )
    assert node.released == ["p1"]
    answer = await said(client, "/containers/create", {"HostConfig": {"NetworkMode": "nope"}})
    assert answer.startswith("500 "), "with 404 the client would pull the image"
    assert "Could not attach to network nope: rpc error: code = NotFound desc = " in answer


async def test_a_container_is_connected_and_disconnected(
    client: aiohttp.ClientSession, engine: FakeEngine, node: Node
) -> None:
    for path in ("connect", "disconnect"):
        engine.on(f"POST /networks/swarmd-n1/{path}", lambda: says(""))
    body: dict[str, object] = {"Container": "c", "EndpointConfig": {"Aliases": ["db"]}}
    assert await said(client, "/networks/web/connect", body) == "200 "
    asked = json.loads(sent(engine, "/networks/swarmd-n1/connect"))
    assert asked["EndpointConfig"]["Aliases"] == ["db"]
    assert (node.asked, node.released) == ([{"container": "c1"}], ["p1"])
    assert await said(client, "/networks/web/disconnect", {"Container": "c"}) == "200 "
    assert node.settles == 2


@pytest.mark.usefixtures("node")
async def test_a_stopped_container_does_not_silently_keep_its_address(
    client: aiohttp.ClientSession, engine: FakeEngine
) -> None:
    stopped = {"Id": "c1", "Name": "/c", "NetworkSettings": {"Networks": {"swarmd-n1": {}}}}
    engine.on("GET /containers/c/json", lambda: says(json.dumps(stopped)))
    engine.on("POST /networks/swarmd-n1/connect", lambda: says(""))
    for address, answer in (("10.0.1.5", "200 "), ("10.0.1.9", "at 10.0.1.5: disconnect it first")):
        end = {"IPAMConfig": {"IPv4Address": address}}
        body: dict[str, object] = {"Container": "c", "EndpointConfig": end}
        assert answer in await said(client, "/networks/web/connect", body)


@pytest.mark.usefixtures("node")
async def test_a_stopped_container_stays_in_its_network_if_new_settings_are_refused(
    client: aiohttp.ClientSession, engine: FakeEngine
) -> None:
    ends = {"Networks": {"swarmd-n1": {"Aliases": ["old"]}}}
    stopped = {"Id": "c1", "State": {"Running": False}, "NetworkSettings": ends}
    engine.on("GET /containers/c/json", lambda: says(json.dumps(stopped)))
    answers = iter([says(""), says('{"message":"no"}', 400), says("")])
    engine.on("POST /networks/swarmd-n1/connect", lambda: next(answers))
    engine.on("POST /networks/swarmd-n1/disconnect", lambda: says(""))
    body: dict[str, object] = {"Container": "c", "EndpointConfig": {"IPAMConfig": {}}}
    assert await said(client, "/networks/web/connect", body) == "200 "
    assert not any(path.endswith("/disconnect") for path in engine.paths())
    body = {"Container": "c", "EndpointConfig": {"Aliases": ["new"]}}
    assert await said(client, "/networks/web/connect", body) == '400 {"message":"no"}'
    assert json.loads(sent(engine, "/connect"))["EndpointConfig"]["Aliases"] == ["old"]


async def test_a_task_s_container_is_its_service_s_to_change(
    client: aiohttp.ClientSession, engine: FakeEngine, node: Node
) -> None:
    labels = {"com.docker.swarm.task.id": "t"}
    engine.on("GET /containers/c/json", lambda: says(json.dumps({"Config": {"Labels": labels}})))
    answer = await said(client, "/networks/web/connect", {"Container": "c"})
    assert answer.startswith('403 {"message":"container c belongs to a task')
    assert node.asked == []


async def test_a_network_of_the_engine_is_the_engine_s(
    client: aiohttp.ClientSession, engine: FakeEngine, node: Node
) -> None:
    engine.on("POST /networks/mine/connect", lambda: says(""))
    assert await said(client, "/networks/mine/connect", {"Container": "c"}) == "200 "
    await said(client, "/containers/create", {"HostConfig": {"NetworkMode": "mine"}})
    assert node.asked == []
