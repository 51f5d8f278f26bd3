"""The published ports of a data plane."""

from msgspec.structs import replace

from swarmd.ingress.published import NO_PORTS
from tests.planes import INGRESS, plane


def test_a_published_port_is_answered_by_the_services_tasks_in_the_ingress_network():
    ways = NO_PORTS.following(plane()).ways
    found = [(port, list(way.targets.addresses)) for port, way in ways.items()]
    assert found == [(("tcp", 8080), ["10.0.0.101", "10.0.0.102"])]


def test_without_the_ingress_network_nothing_is_published_here():
    outside = replace(plane(), networks=tuple(n for n in plane().networks if n.id != INGRESS))
    assert not NO_PORTS.following(outside).ways
    assert not NO_PORTS.following(plane()).following(outside).ways
