"""The overlay's loop against a node; and what a task's container is created with."""

import asyncio
from collections.abc import Sequence

import msgspec
import pytest

from swarmd.dataplane.overlay.attach import task_networks
from swarmd.dataplane.overlay.loop import OverlayLoop
from swarmd.errors import EngineError
from swarmd.model.ids import NetworkID, ServiceID
from swarmd.model.networking.dataplane import DataPlane, LocalTask
from tests.beside import beside
from tests.planes import CLIENT_3, INGRESS, STACK, WEB_1, WEB_2, plane, without_tasks
from tests.unit.dataplane.overlay.node import UNDERLAY, Node, ports

AGAIN = NetworkID("again")
#: A container of the network before it.
ENDING = LocalTask(
    task_id=WEB_2,
    service_id=ServiceID("s"),
    container_id="c2",
    pid=2,
    addresses={STACK: ("10.0.1.102",)},
)


async def test_a_task_is_attached_when_its_networks_stand() -> None:
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), asyncio.TaskGroup() as group, beside(loop.run()):
        attaching = group.create_task(loop.attach(WEB_1, [INGRESS, STACK]))
        loop.follow(plane())
        networks = await attaching
    assert "swx4097" in node.links
    assert [e.network for e in networks.endpoints] == ["swarmd-ingress0", "swarmd-stacknet"]
    assert networks.resolver == "10.0.0.1"


async def test_a_task_waits_for_a_plane_that_knows_it() -> None:
    """The assignment came before the data plane did."""
    loop = OverlayLoop(*ports(Node()), on_made=lambda: None)
    without = msgspec.structs.replace(plane(), networks=plane().networks[:1])
    async with asyncio.timeout(5), asyncio.TaskGroup() as group, beside(loop.run()):
        loop.follow(without)
        await loop.attach(WEB_1, [INGRESS])
        attaching = group.create_task(loop.attach(WEB_1, [INGRESS, STACK]))
        await asyncio.sleep(0)
        assert not attaching.done()
        loop.follow(plane())
        await attaching


async def test_an_engine_may_come_back_in_the_middle_of_a_round(
    caplog: pytest.LogCaptureFixture,
) -> None:
    servers = iter(["10.9.0.1", "10.9.0.2"])

    def come_back() -> None:
        loop.resync()

    loop = OverlayLoop(
        *ports(Node()),
        on_made=lambda: None,
        on_host=come_back,
        name_servers=lambda: [next(servers, "10.9.0.3")],
    )
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        await loop.attach(WEB_1, [INGRESS, STACK])
    assert not caplog.records


async def test_a_task_whose_network_the_engine_refuses_is_told_why() -> None:
    node = Node()
    node.refused_subnets = {"10.0.1.0/24"}
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        with pytest.raises(EngineError, match="Pool overlaps"):
            await loop.attach(WEB_1, [INGRESS, STACK])


@pytest.mark.parametrize(
    ("error", "words"),
    [
        ("Error: Unknown device type.", "kernel has no VXLAN"),
        ("Error: A VXLAN device with the specified VNI already exists.", "VXLAN id"),
        ("RTNETLINK answers: Address already in use", "VXLAN port"),
    ],
)
async def test_a_link_that_the_kernel_refuses_stops_no_other_network(
    error: str, words: str
) -> None:
    class Refusing(Node):
        async def ip(self, lines: Sequence[str]) -> None:
            if any(line.startswith("link add swx4096") for line in lines):
                raise OSError(error)
            await super().ip(lines)

    loop = OverlayLoop(*ports(Refusing()), on_made=lambda: None)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        with pytest.raises(EngineError, match=words):
            await loop.attach(WEB_1, [INGRESS])
        await loop.attach(WEB_1, [STACK])
    (warning,) = loop.warnings
    assert words in warning


def _renamed() -> DataPlane:
    """The stack's network was removed and made again: another id, but its VNI and subnet."""
    known = plane()
    again = msgspec.structs.replace(known.networks[1], id=AGAIN)
    return msgspec.structs.replace(known, networks=(known.networks[0], again))


async def test_a_network_made_again_waits_for_the_one_before_it_to_go() -> None:
    """`stack rm` and `stack deploy`: containers of before are still being removed."""
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), asyncio.TaskGroup() as group, beside(loop.run()):
        loop.follow(plane())
        await loop.attach(WEB_1, [INGRESS, STACK])
        node.busy = {"engine2"}
        loop.follow_tasks([ENDING])
        looks = node.looks
        loop.follow(_renamed())
        attaching = group.create_task(loop.attach(WEB_1, [INGRESS, AGAIN]))
        for _ in range(40):
            await asyncio.sleep(0)
        assert node.looks > looks
        assert not attaching.done()
        node.busy = set()
        loop.follow_tasks([])
        assert (await attaching).endpoints[1].network == "swarmd-again"
    assert [n.name for n in node.networks.values()] == ["swarmd-ingress0", "swarmd-again"]
    assert node.links["swx4097"].master == "swb4097"


@pytest.mark.parametrize("vni", [4097, 5000])
async def test_a_plain_container_is_disconnected_when_its_lost_network_is_replaced(
    vni: int,
) -> None:
    """A restore loses the networks that are newer than the backup, and reuses their subnets."""
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    ingress, again = _renamed().networks
    networks = (ingress, msgspec.structs.replace(again, vni=vni))
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        await loop.attach(WEB_1, [INGRESS, STACK])
        node.plain = ["debug"]
        loop.follow(msgspec.structs.replace(plane(), networks=networks))
        await loop.attach(WEB_1, [INGRESS, AGAIN])
    assert "disconnect swarmd-stacknet debug" in node.changes
    assert [n.name for n in node.networks.values()] == ["swarmd-ingress0", "swarmd-again"]


async def test_an_unrelated_lost_network_keeps_its_containers_and_hides_no_refusal() -> None:
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    ingress, stack = plane().networks
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(msgspec.structs.replace(plane(), networks=(stack,)))
        await loop.attach(WEB_1, [STACK])
        node.plain = ["debug"]
        node.refused_subnets = set(ingress.subnets)
        loop.follow(msgspec.structs.replace(plane(), networks=(ingress,)))
        with pytest.raises(EngineError, match="Pool overlaps"):
            await loop.attach(WEB_1, [INGRESS])
    assert node.plain == ["debug"]


async def test_a_refusal_is_said_once_and_again_when_it_is_another(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Tasks that wait for the network have it tried every few seconds."""
    node = Node()
    node.refused_subnets = {"10.0.1.0/24"}
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        for _ in range(3):
            with pytest.raises(EngineError, match="Pool overlaps"):
                await loop.attach(WEB_1, [INGRESS, STACK])
    assert [r.message for r in caplog.records] == ["could not create a network"]


@pytest.mark.parametrize(
    ("is_listed", "words"),
    [
        (True, f"^conflicts with network {'ab' * 32} .br-0.: networks have overlapping IPv4$"),
        (False, "the engine keeps network abababababab and does not list it.*local-kv.db"),
    ],
)
async def test_a_network_of_the_engine_that_is_in_the_way_is_named(
    caplog: pytest.LogCaptureFixture, is_listed: bool, words: str
) -> None:
    """One that the engine lists is the user's to remove; one that it does not, nobody's."""
    node = Node()
    node.kept_subnets = {"10.0.1.0/24": "ab" * 32}
    node.foreign = {"ab" * 32} if is_listed else set()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        for _ in range(3):
            with pytest.raises(EngineError, match=words):
                await loop.attach(WEB_1, [INGRESS, STACK])
    assert node.tries > len(plane().networks)
    assert [r.message for r in caplog.records] == ["could not create a network"]


async def test_what_the_host_has_is_told_before_there_is_a_plane_and_when_it_changes() -> None:
    node = Node()
    told = asyncio.Event()
    loop = OverlayLoop(*ports(node), on_made=lambda: None, on_host=told.set)
    async with asyncio.timeout(5), beside(loop.run()):
        await told.wait()
        before = loop.host_subnets
        told.clear()
        loop.follow(plane())
        await loop.attach(WEB_1, [INGRESS])
        assert not told.is_set()
        node.put("docker0", subnets=("172.17.0.1/16",))
        loop.resync()
        await told.wait()
    assert before == (f"{UNDERLAY}/32",)
    assert loop.host_subnets == ("172.17.0.0/16", *before)


async def test_before_the_first_plane_nothing_is_touched() -> None:
    """A daemon that starts while no manager answers leaves the traffic of its node alone."""
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.resync()
        await asyncio.sleep(0)
    assert node.changes == []


async def test_what_stands_on_a_bridge_is_told_when_one_was_made_again() -> None:
    """A user removes a network with the docker CLI; the mesh has routes to put back."""
    node = Node()
    made = asyncio.Event()
    loop = OverlayLoop(*ports(node), on_made=made.set)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        await made.wait()
        made.clear()
        await node.remove_network("engine1")
        loop.resync()
        await made.wait()


async def test_a_task_elsewhere_that_comes_or_goes_is_followed_without_a_look() -> None:
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    known = plane()
    stack = known.networks[1]
    fewer = tuple(e for e in stack.endpoints if e.task_id != WEB_2)
    less = msgspec.structs.replace(stack, endpoints=fewer)
    without = msgspec.structs.replace(known, networks=(known.networks[0], less))
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(without)
        await loop.attach(WEB_1, [INGRESS, STACK])
        node.changes.clear()
        looks = node.looks
        for wanted in (known, without):
            loop.follow(wanted)
            for _ in range(20):
                await asyncio.sleep(0)
        assert node.looks == looks
    assert node.changes == [
        "neigh replace 10.0.1.102 lladdr 02:42:0a:00:01:66 dev swx4097 nud permanent",
        "fdb replace 02:42:0a:00:01:66 dev swx4097 dst 192.0.2.2 self permanent",
        "neigh del 10.0.1.102 dev swx4097",
        "fdb del 02:42:0a:00:01:66 dev swx4097 dst 192.0.2.2 self",
        "fdb del 02:42:0a:00:01:66 dev swx4097 master",
    ]


async def test_tasks_that_begin_or_cease_to_serve_change_no_overlay() -> None:
    node = Node()
    loop = OverlayLoop(*ports(node), on_made=lambda: None)
    async with asyncio.timeout(5), beside(loop.run()):
        loop.follow(plane())
        await loop.attach(WEB_1, [INGRESS, STACK])
        looks = node.looks
        loop.follow(without_tasks(plane(), {WEB_1}))
        for _ in range(20):
            await asyncio.sleep(0)
    assert node.looks == looks


def test_a_task_is_given_its_addresses_and_their_mac_addresses() -> None:
    networks = task_networks(plane(), WEB_1)
    assert [(e.addresses, e.mac) for e in networks.endpoints] == [
        (("10.0.0.101",), "02:42:0a:00:00:65"),
        (("10.0.1.101",), "02:42:0a:00:01:65"),
    ]


def test_a_task_that_publishes_nothing_is_not_in_the_ingress_network() -> None:
    networks = task_networks(plane(3), CLIENT_3)
    assert [e.network for e in networks.endpoints] == ["swarmd-stacknet"]
    assert networks.resolver == "10.0.1.3"


def test_a_task_of_another_node_has_no_place_here() -> None:
    assert task_networks(plane(), WEB_2).endpoints == ()
    assert task_networks(DataPlane(), WEB_1).endpoints == ()
