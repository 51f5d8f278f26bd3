"""The routes that swarmd writes into containers."""

import pytest

from swarmd.dataplane.overlay.routing import RouteLoop
from swarmd.model.network import Segment
from swarmd.model.networking.dataplane import (
    DataPlane,
    Endpoint,
    LocalTask,
    PlaneNetwork,
    PlanePort,
)
from swarmd.ports import Link, Route
from tests.beside import beside

MOVED = "route replace default via 10.0.0.2 src 10.0.0.9"
ENGINES = Route("default", "eth1", "10.1.0.2")
SEGMENTS = tuple(
    Segment(vni=5000 + n, subnets=(f"10.{n}.0.0/24", f"fd0{n}::/64"), gateways=())
    for n in (1, 3, 5)
)


class Container:
    """`ip` in a container."""

    def __init__(self, default: Route, refused: str = "nothing") -> None:
        self.default = default
        self.refused = refused
        self.written: list[str] = []

    async def list_routes(self, *, pid: int) -> list[Route]:
        assert pid
        return [Route("default", "eth1", "10.1.0.2", table=7), self.default]

    async def list_links(self, *, pid: int) -> list[Link]:
        assert pid
        return [Link(name="lo", mtu=65536), Link(name="eth0", mtu=1450, subnets=("10.0.0.9/24",))]

    async def feed(self, text: str, *_argv: str) -> str:
        for line in text.splitlines():
            if self.refused in line:
                raise OSError("Command failed")
            self.written.append(line)
        return ""


async def write(
    kernel: Container,
    segments: tuple[Segment, ...] = (),
    pid: int = 7,
    mtu: int = 0,
    protocol: str = "udp",
    *,
    is_internal: bool = False,
) -> None:
    ingress = PlaneNetwork(
        id="in",
        name="ingress",
        vni=4096,
        subnets=("10.0.0.0/24",),
        is_ingress=True,
        endpoints=(Endpoint(node_id="n", addresses=("10.0.0.2",)),),
    )
    own = PlaneNetwork(
        id="own",
        name="own",
        vni=5001,
        subnets=SEGMENTS[0].subnets if segments else ("10.1.0.0/24",),
        is_internal=is_internal,
        segments=segments,
        mtu=mtu,
        endpoints=(Endpoint(node_id="n", addresses=("10.1.0.2", "fd01::2")),),
    )
    port = PlanePort(protocol=protocol, published_port=53, target_port=53)
    addresses = {"in": ("10.0.0.9",), "own": ("10.1.0.9", "fd01::9")}
    task = LocalTask(
        task_id="t",
        service_id="s",
        container_id="c",
        pid=pid,
        addresses=addresses,
        mesh_ports=(port,),
    )
    loop = RouteLoop(kernel)
    loop.follow(DataPlane(node_id="n", networks=(ingress, own)))
    loop.follow_tasks([task])
    async with beside(loop.run()):
        await loop.written("t")


@pytest.mark.parametrize(
    ("default", "written"),
    [
        (ENGINES, [MOVED]),
        (Route("default", "eth0", "10.0.0.2"), []),
        (Route("default", "tun0"), []),
        (Route("default", "eth1", "10.1.0.77"), []),
        (Route("10.0.0.0/24", "eth0"), []),
    ],
)
async def test_only_the_engines_default_route_is_moved(default: Route, written: list[str]) -> None:
    container = Container(default)
    await write(container)
    assert container.written == written


@pytest.mark.parametrize(("is_internal", "written"), [(True, [MOVED]), (False, [])])
async def test_a_tcp_servers_default_route_leaves_only_an_internal_network(is_internal, written):
    container = Container(ENGINES)
    await write(container, protocol="tcp", is_internal=is_internal)
    assert container.written == written


@pytest.mark.parametrize("refused", ["::", "default"])
async def test_a_refused_route_leaves_no_segment_to_the_default_route(refused: str) -> None:
    container = Container(ENGINES, refused)
    await write(container, SEGMENTS)
    assert {"10.3.0.0/24", "10.5.0.0/24"} <= {line.split()[2] for line in container.written}
    assert (MOVED in container.written) == (refused != "default")


@pytest.mark.parametrize(
    ("default", "protocol", "mtu", "written"),
    [
        (Route("default", "eth0", "10.0.0.2"), "tcp", 1300, [f"{MOVED} mtu 1300"]),
        (Route("default", "eth0", "10.0.0.2"), "tcp", 9000, []),
        (ENGINES, "udp", 1300, [f"{MOVED} mtu 1300"]),
        (ENGINES, "udp", 9000, [MOVED]),
        (ENGINES, "tcp", 1300, []),
        (Route("default", "tun0"), "tcp", 1300, []),
    ],
)
async def test_a_default_route_through_the_ingress_network_has_the_mtu_of_the_tasks_own(
    default, protocol, mtu, written
):
    container = Container(default)
    await write(container, mtu=mtu, protocol=protocol)
    assert container.written == written
