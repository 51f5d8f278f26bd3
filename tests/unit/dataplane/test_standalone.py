"""What a node tells its leader of standalone containers, and when."""

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import cast

import msgspec
import pytest

from swarmd.agent.node_local import LocalNetworks
from swarmd.dataplane.standalone import StandaloneLoop, StandalonePorts
from swarmd.errors import (
    InvalidArgumentError,
    NoLeaderError,
    NotPermittedError,
    UnavailableError,
)
from swarmd.model.ids import NetworkID, NodeID, TaskID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork
from swarmd.model.networking.standalone import (
    Attached,
    AttachRequest,
    Misplaced,
    StandaloneContainers,
)
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Container, ContainerEnd, Engine, Kernel, Random
from swarmd.wire.packed import pack, unpack
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from tests.beside import beside
from tests.virtual import in_virtual_time, until

HERE = NodeID("node1")
NET = NetworkID("net")


def plane(*addresses: str) -> DataPlane:
    """One network that takes containers; those with these addresses are here."""
    own = Endpoint(addresses=("10.9.0.3",), node_id=HERE)
    ours = (Endpoint(addresses=(a,), node_id=HERE, task_id=TaskID(f"p-{a}")) for a in addresses)
    network = PlaneNetwork(
        id=NET,
        name="net",
        vni=4097,
        subnets=("10.9.0.0/24",),
        endpoints=(own, *ours),
        is_attachable=True,
    )
    return DataPlane(node_id=HERE, networks=(network,))


class Node:
    """An engine with containers, a leader that answers, and the loop between them."""

    def __init__(self) -> None:
        self.containers: dict[str, Container] = {}
        self.told: list[StandaloneContainers] = []
        self.asked: list[AttachRequest] = []
        self.misplaced = Misplaced()
        self.refusals: list[Exception] = []
        self.rules: list[str] = []
        self.changes: list[str] = []
        self.loop = StandaloneLoop(
            StandalonePorts(
                engine=cast("Engine", self),
                kernel=cast("Kernel", self),
                random=cast("Random", self),
                links=cast("ConnectionPool", self),
                attach=self._endpoints,
                local=LocalNetworks(cast("Engine", self)),
            ),
            on_tasks=lambda: None,
            on_needed=lambda: None,
        )

    def run_container(self, name: str, address: str, mac: str = "") -> None:
        end = ContainerEnd(address=address, mac=mac, aliases=("db",))
        self.containers[name] = Container(
            id=name, name=name, labels={}, status="running", pid=7, ends={"swarmd-net": end}
        )
        self.loop.resync()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with beside(self.loop.run()):
            self.loop.follow(plane())
            self.loop.on_session(("leader", "s1"))
            await until(lambda: self.told)
            yield

    def names(self) -> list[str]:
        """As last told."""
        return [container.container_id for container in self.told[-1].containers]

    # -- the ports

    async def list_members(self, networks: Sequence[str], _without_label: str) -> Mapping[str, str]:
        assert networks == ["swarmd-net"]
        return {name: str(container) for name, container in self.containers.items()}

    async def inspect_container(self, reference: str) -> Container | None:
        return self.containers.get(reference)

    async def disconnect_network(self, network_id: str, container_id: str) -> None:
        self.changes.append(f"disconnect {network_id} {container_id}")
        del self.containers[container_id]

    async def connect_network(self, network_id: str, body: bytes) -> None:
        wish = msgspec.json.decode(body)
        self.changes.append(f"connect {network_id} {wish['EndpointConfig']['Aliases']}")

    async def nft(self, text: str, **_) -> None:
        self.rules.append(text)

    async def output(self, *_):
        return ""

    def token(self, size_bytes: int) -> bytes:
        return bytes(size_bytes)

    async def call(self, address: str, method: str, payload: bytes, **_: object) -> bytes:
        assert address == "leader"
        if self.refusals:
            raise self.refusals.pop(0)
        if method == methods.CONTAINERS:
            self.told.append(unpack(payload, StandaloneContainers))
            answer = self.misplaced
            self.misplaced = Misplaced()
            return pack(answer)
        self.asked.append(unpack(payload, AttachRequest))
        return pack(Attached(id=TaskID("p1"), network_id=NET))

    async def _endpoints(self, _: TaskID, network_ids: Sequence[NetworkID]) -> TaskNetworks:
        return TaskNetworks(
            endpoints=tuple(
                TaskEndpoint(network=f"swarmd-{i}", addresses=("10.9.0.8",)) for i in network_ids
            )
        )


@in_virtual_time
async def test_the_leader_is_told_what_is_there_when_it_changed() -> None:
    node = Node()
    async with node.running():
        assert node.names() == []
        node.run_container("c", "10.9.0.5")
        await until(lambda: node.names() == ["c"])
        del node.containers["c"]
        await until(lambda: node.names() == [], within_s=31)
        assert len(node.told) == 3


@in_virtual_time
async def test_a_new_session_is_told_everything() -> None:
    """The leader is another, or the node was away."""
    node = Node()
    async with node.running():
        node.run_container("c", "10.9.0.5")
        await until(lambda: node.names() == ["c"])
        node.refusals = [NoLeaderError()]
        node.loop.on_session(("leader", "s2"))
        await until(lambda: node.told[-1].session_id == "s2")
        assert node.names() == ["c"]


@in_virtual_time
async def test_a_refused_report_is_a_warning(caplog) -> None:
    node = Node()
    async with node.running():
        node.refusals = [InvalidArgumentError("exceed 2 MiB")]
        node.run_container("c", "10.9.0.5")
        await until(lambda: not node.refusals)
    warnings = [one.reason for one in caplog.records if one.levelname == "WARNING"]
    assert warnings == ["exceed 2 MiB"]


@in_virtual_time
async def test_a_node_without_such_networks_asks_neither_engine_nor_leader() -> None:
    node = Node()
    async with beside(node.loop.run()):
        node.loop.on_session(("leader", "s1"))
        node.loop.resync()
        await node.loop.settle()
        assert node.told == []


@in_virtual_time
async def test_an_address_is_asked_for_until_somebody_leads_and_kept_until_the_engine_answered() -> (
    None
):
    node = Node()
    async with node.running():
        node.refusals = [NoLeaderError(), ConnectionError()]
        attached = await node.loop.attach("net")
        node.loop.resync()
        await until(lambda: node.told[-1].reserved)
        node.loop.release(attached.id)
        await until(lambda: not node.told[-1].reserved)


@in_virtual_time
async def test_a_refusal_is_the_answer_and_no_answer_becomes_one() -> None:
    node = Node()
    async with node.running():
        node.refusals = [NotPermittedError("not manually attachable")]
        with pytest.raises(NotPermittedError):
            await node.loop.attach("net")
        node.refusals = [UnavailableError("no leader")] * 1000
        with pytest.raises(UnavailableError, match="attaching to network failed: no leader"):
            await node.loop.attach("net")


@in_virtual_time
async def test_a_container_whose_address_is_another_s_gets_a_new_one_and_keeps_its_names() -> None:
    node = Node()
    async with node.running():
        node.misplaced = Misplaced(places=(("c", NET),))
        node.run_container("c", "10.9.0.5")
        await until(lambda: len(node.changes) == 2)
        assert node.changes == ["disconnect swarmd-net c", "connect swarmd-net ['db']"]
        assert node.asked[-1].container_id == "c"


@in_virtual_time
async def test_the_node_s_loops_follow_a_container_once_the_managers_know_it() -> None:
    node = Node()
    async with node.running():
        node.run_container("c", "10.9.0.5", mac="ea:00:00:00:00:01")
        await until(lambda: node.names() == ["c"])
        assert node.loop.tasks == ()
        node.loop.follow(plane("10.9.0.5"))
        assert [task.task_id for task in node.loop.tasks] == ["p-10.9.0.5"]
        assert "ea:00:00:00:00:01" in node.rules[-1]
