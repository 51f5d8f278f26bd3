"""A program that listens at a published port keeps it."""

import pytest
from msgspec.structs import replace

from swarmd.ingress.port_reservations import Reservations
from swarmd.ingress.published import NO_PORTS
from swarmd.ports import PortUser
from tests.planes import plane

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
