"""A program that listens at a published port keeps it."""

import asyncio
import itertools

import pytest
from msgspec.structs import replace

from swarmd.ingress.loop import MeshLoop
from swarmd.ingress.port_reservations import Reservations
from swarmd.ingress.published import NO_PORTS
from swarmd.model.networking.dataplane import PlanePort
from swarmd.ports import PortUser
from swarmd.ports.kernel import NoSpareFileError
from tests.beside import beside
from tests.planes import plane
from tests.unit.ingress.helpers.loops import Recorder
from tests.virtual import in_virtual_time

PORT = ("tcp", 8080)


class Busy:
    """A host on which a program has every port, at these addresses."""

    def __init__(self, addresses):
        self.addresses = addresses

    def hold_port(self, *_, **__):
        raise OSError(98, "Address already in use")

    async def port_users(self, *_):
        return [PortUser(address, "nginx (pid 7)") for address in self.addresses]


@pytest.mark.parametrize(
    ("addresses", "is_ipv6", "kept"),
    [
        ([], False, "nowhere"),
        (["0.0.0.0"], False, "everywhere"),
        (["0.0.0.0"], True, "nowhere"),
        (["*"], False, "everywhere"),
        (["*"], True, "everywhere"),
        (["127.0.0.53"], False, "inside"),
        (["127.0.0.53", "192.0.2.7"], False, "everywhere"),
        (["::1"], False, "nowhere"),
        (["::1"], True, "inside"),
        # The node's resolver.
        (["10.0.0.1"], False, "nowhere"),
    ],
)
async def test_a_program_keeps_its_port_where_it_gets_clients(addresses, is_ipv6, kept):
    reservations = Reservations(Busy(addresses), is_ipv6=is_ipv6)
    taken = await reservations.take(NO_PORTS.following(plane()))
    assert (PORT in taken.everywhere) == (kept == "everywhere")
    assert (PORT in taken.inside) == (kept == "inside")
    assert (f"nginx (pid 7) on {addresses and addresses[-1]}" in str(reservations.warnings)) == (
        kept == "everywhere"
    )


@pytest.mark.parametrize(
    ("limit", "address", "is_kept"),
    [
        ("127.0.0.1", "127.0.0.1", True),
        ("127.0.0.1", "0.0.0.0", True),
        ("127.0.0.1", "127.0.0.53", False),
        ("127.0.0.1", "192.0.2.7", False),
        ("192.0.2.0/24", "192.0.2.7", True),
        ("192.0.2.0/24", "127.0.0.1", False),
        ("::1", "0.0.0.0", False),
    ],
)
async def test_a_port_limited_to_an_address_conflicts_only_with_programs_there(
    limit, address, is_kept
):
    whole = plane()
    services = tuple(
        replace(one, ports=tuple(replace(port, addresses=(limit,)) for port in one.ports))
        for one in whole.services
    )
    ports = NO_PORTS.following(replace(whole, services=services))
    taken = await Reservations(Busy([address])).take(ports)
    assert (PORT in taken.everywhere, PORT in taken.inside) == (is_kept, False)


def with_range(numbers):
    whole = plane()
    ports = tuple(PlanePort(protocol="udp", published_port=n, target_port=n) for n in numbers)
    return replace(whole, services=(replace(whole.services[0], ports=ports),))


@in_virtual_time
async def test_other_loops_run_while_a_wide_range_is_reserved_and_released():
    recorder = Recorder()
    counts = [0]

    async def heartbeats():
        while True:
            counts.append(len(recorder.held))
            await asyncio.sleep(0.001)

    mesh = MeshLoop(recorder)
    async with beside(mesh.run()), beside(heartbeats()):
        for numbers in (range(50_000, 52_000), ()):
            mesh.follow(with_range(numbers))
            await mesh.settled()
            assert len(recorder.held) == len(numbers)
    assert max(abs(after - before) for before, after in itertools.pairwise(counts)) == 500


class FewFiles(Recorder):
    def hold_port(self, protocol, port, address):
        held = super().hold_port(protocol, port, address)
        if len(self.held) > 3:
            held.close()
            raise NoSpareFileError
        return held


async def test_ports_without_a_spare_file_are_published_unless_a_program_has_them():
    host = FewFiles()
    host.taken = {("udp", 9)}
    reservations = Reservations(host)
    ports = NO_PORTS.following(with_range(range(1, 10)))
    assert (await reservations.take(ports)).everywhere == {("udp", 9)}
    (warning,) = reservations.shortage_warnings
    assert "too few files to reserve 5 of the published ports for IPv4" in warning

    host.taken = {("udp", 7)}
    taken = await reservations.take(ports.following(with_range(range(6, 10))))
    assert taken.everywhere == {("udp", 7)}
    assert host.held == {("udp", 6), ("udp", 8), ("udp", 9)}
    assert reservations.shortage_warnings == ()
