"""The data plane of a node."""

import msgspec

from swarmd.model.networking.dataplane import DataPlane
from tests.planes import INGRESS, NODES, STACK, plane


def test_a_node_knows_its_own_address_in_each_network() -> None:
    ingress, stack = plane(2).networks
    assert (ingress.id, stack.id) == (INGRESS, STACK)
    assert stack.node_addresses(NODES[1]) == ("10.0.1.2",)


def test_a_plane_survives_the_wire() -> None:
    encoded = msgspec.msgpack.encode(plane())
    assert msgspec.msgpack.decode(encoded, type=DataPlane) == plane()
    assert len(encoded) < 2500
