"""Whatever an operator plans, no client of a service loses a request.

`python -m benchmarks.moves --rounds 200` does the same for longer, and measures other services.
"""

import pytest

from tests.real import steady
from tests.real.steady_moves import MOVES, REPLICAS
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def serving(hosts: RealSwarm) -> RealSwarm:
    """Three managers with a service that has both IP versions, and clients' containers beside it."""
    hosts.reset()
    hosts.form(managers=3)
    options = ("--detach", "--update-monitor=1ms", "--replicas", str(REPLICAS))
    steady.create_service(hosts, *options, has_ipv6=True)
    steady.create_witness(hosts, 1)
    for name, count in ((steady.SERVICE, REPLICAS), (steady.WITNESS, 1)):
        hosts.settled(name, count)
    return hosts


# The drain ends with an update that stops the old task first.
@pytest.mark.parametrize("move", ["update, start-first", "scaling", "drain", "demotion", "restart"])
def test_no_request_is_lost(serving: RealSwarm, move: str) -> None:
    """Over TCP and UDP, new and kept connections, through every node and both virtual addresses."""
    _, vip = steady.virtual_ips(serving)
    with steady.asking(serving) as ways:
        MOVES[move](serving, REPLICAS)
    assert [(way.name, way.lost) for way in ways if way.lost] == []
    assert {f"kept UDP to {vip}", f"new TCP to {vip}"} <= {way.name for way in ways}
    assert min(way.asked for way in ways) > 10, "each way was asked all the time"


def test_a_client_that_reuses_its_ports_loses_no_connection_when_a_task_exits(serving: RealSwarm):
    """The engine deletes the task's conntrack entries by the client's port (`linux.networking.conntrack`)."""
    with steady.reusing_ports(serving, serving.running(steady.SERVICE)[0].place) as ways:
        MOVES["update"](serving, REPLICAS)
    [way] = ways
    assert not way.lost, way.lost
    assert way.asked > 200, "it asked all the time"
