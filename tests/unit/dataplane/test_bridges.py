"""What the containers in an extended bridge get: the overlay, names, and forwarded addresses."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.api.access.admission import network_needs
from swarmd.dataplane._bridges import ExtendedBridges
from swarmd.engine.bridges import find_bridges
from swarmd.errors import UnavailableError
from swarmd.model.labels import SERVICE_NAME_LABEL, TASK_ID_LABEL
from swarmd.model.network import NetworkSpec
from swarmd.model.networking.dataplane import (
    DataPlane,
    Endpoint,
    LocalTask,
    PlaneNetwork,
    PlaneService,
    ServiceNetwork,
)
from swarmd.model.networking.extensions import EXTENDS_LABEL
from swarmd.model.task import Attachment
from swarmd.ports import Container, ContainerEnd
from swarmd.wire.task_networks import TaskNetworks

OLD = "172.18.0.3"
NEW = "172.18.0.4"
VIP = "10.0.1.9"
NETWORK = PlaneNetwork(
    id="x",
    name="web-on-h1",
    vni=4097,
    subnets=("10.0.1.0/24",),
    endpoints=(Endpoint(addresses=("10.0.1.2",), node_id="n1"),),
    bridge="web",
    bridge_node_id="n1",
)
EMPTY = DataPlane(node_id="n1", networks=(NETWORK,))
PART = ServiceNetwork(network_id="x", aliases=("app",), virtual_ips=(VIP,))
SERVED = replace(EMPTY, services=(PlaneService(id="s", name="p_app", stack="p", networks=(PART,)),))
PROXY = LocalTask(task_id="t", service_id="", container_id="proxy", pid=1, addresses={"x": ()})


class Host:
    """An engine, a disk and a clock."""

    def __init__(self) -> None:
        self.containers = {}
        self.now = 1
        files = {}
        self.network = b'{"Name": "web", "Driver": "bridge"}'
        self.read = files.get
        self.write = files.__setitem__
        self.start("proxy", "172.18.0.2")
        self.start("app", OLD)
        self.restart_daemon()

    def restart_daemon(self) -> None:
        ports = SimpleNamespace(engine=self, disk=self, clock=self)
        self.bridges = ExtendedBridges(ports, lambda: None)

    async def info(self):
        return SimpleNamespace(api_version="1.47")

    def wall(self) -> int:
        self.now += 1
        return self.now

    def start(self, name: str, address: str, network: str = "web", **labels: str) -> None:
        labels |= {"com.docker.compose.project": "p", "com.docker.compose.service": name}
        self.containers[name] = Container(
            id=name,
            name=f"p-{name}-1",
            labels=labels,
            status="running",
            pid=1,
            started_at=self.wall(),
            addresses={network: address},
            ends={network: ContainerEnd(aliases=(name,))},
        )

    async def run(self, call):
        return call()

    async def inspect_network(self, _name):
        return self.network

    async def inspect_container(self, key):
        return self.containers[key]

    async def list_members(self, networks, _label):
        return {c.id: repr(c) for c in self.containers.values() if c.ends.keys() & networks}

    async def look(self, plane: DataPlane = EMPTY, task: LocalTask = PROXY) -> LocalTask:
        self.bridges.follow(plane, ())
        await self.bridges.refresh()
        return self.bridges.adapt([task])[0]


async def test_a_remembered_address_follows_its_service_until_it_has_another_owner() -> None:
    host = Host()
    assert (await host.look()).forwards == ()
    del host.containers["app"]
    assert (await host.look(SERVED)).forwards == ((OLD, VIP),)
    host.restart_daemon()
    host.start("app", NEW)
    assert (await host.look()).forwards == ((VIP, NEW), (OLD, NEW))
    host.start("other", OLD)
    assert (await host.look()).forwards == ((VIP, NEW),)
    host.start("proxy", "172.18.0.2")
    assert (await host.look()).forwards == ()


@pytest.mark.parametrize(
    ("labels", "forwards"),
    [
        ({TASK_ID_LABEL: "t", SERVICE_NAME_LABEL: "p_app"}, ((OLD, VIP),)),
        ({TASK_ID_LABEL: "t", SERVICE_NAME_LABEL: "q_app"}, ()),
        ({"traefik.enable": "true"}, ()),
    ],
)
async def test_whose_address_is_forwarded(labels, forwards) -> None:
    host = Host()
    host.start("app", OLD, **labels)
    await host.look()
    del host.containers["app"]
    assert (await host.look(SERVED)).forwards == forwards


async def test_a_container_keeps_its_neighbours_names_and_a_task_asks_the_swarm() -> None:
    host = Host()
    host.start("db", "172.19.0.2", "private")
    assert "db" not in (await host.look()).engine_names
    host.containers["proxy"].ends["private"] = ContainerEnd()
    assert {"db", "app", "p-app-1"} <= (await host.look()).engine_names
    task = await host.look(task=replace(PROXY, service_id="s"))
    assert (task.resolver, task.engine_names) == ("10.0.1.2", frozenset())


@pytest.mark.parametrize(
    ("node", "network", "joined"),
    [("n1", "x", [("web", ("p_app", "app", "p-app-2"))]), ("n2", "x", []), ("n1", "y", [])],
)
async def test_only_the_overlays_tasks_on_that_node_join_the_bridge(node, network, joined) -> None:
    host = Host()
    attachments = [Attachment(network_id=network, addresses=())]
    host.bridges.follow(replace(SERVED, node_id=node), ())
    task = SimpleNamespace(service_id="s", slot=2, attachments=attachments)
    networks = await host.bridges.add_to(task, TaskNetworks())
    assert [(e.network, e.aliases) for e in networks.endpoints] == joined


@pytest.mark.parametrize(
    "network",
    [
        None,
        b'{"Name": "web", "Driver": "macvlan"}',
        b'{"Name": "other", "Driver": "bridge"}',
        b'{"Name": "web", "Driver": "bridge", "Labels": {"swarmd.network": "x"}}',
        b'{"Name": "web", "Driver": "bridge", "Options": {"com.docker.network.bridge.enable_icc": "false"}}',
        b'{"Name": "web", "Driver": "bridge", "Options": {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}}',
    ],
)
async def test_other_networks_are_not_extended(network) -> None:
    host = Host()
    host.network = network
    assert await find_bridges(host, ["web"]) == {}


async def test_a_container_that_cannot_join_is_named_and_holds_up_no_other(monkeypatch) -> None:
    monkeypatch.setattr("swarmd.dataplane._bridges._RETRY_INTERVAL_S", 0.001)
    host = Host()
    joined = asyncio.Queue()

    async def connect(container_id, _network_id, end) -> None:
        if container_id == "proxy":
            raise UnavailableError("no leader")
        joined.put_nowait(end["Aliases"])

    await host.look()
    async with asyncio.TaskGroup() as group:
        loop = group.create_task(host.bridges.run(connect))
        assert [await joined.get(), await joined.get()] == [("app",)] * 2
        loop.cancel()
    (warning,) = host.bridges.warnings
    assert "p-proxy-1 cannot join network web-on-h1" in warning


def test_no_grant_lets_a_token_extend_a_bridge() -> None:
    needs = network_needs(NetworkSpec(name="p_web", labels={EXTENDS_LABEL: "n1/web"}))
    assert "" in [need.grant for need in needs]
