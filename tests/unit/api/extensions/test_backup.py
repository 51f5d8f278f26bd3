"""A swarm's state out of a manager, and into a node that is in no swarm."""

from swarmd.wire.backup import State
from swarmd.wire.packed import unpack
from swarmd.wire.swarm import InitRequest
from tests.unit.api.fake_cluster import Api, FakeCluster, request


async def test_what_was_taken_can_be_given_to_another_host(api: Api) -> None:
    taken = await api.ask("backup")
    assert isinstance(taken.body, bytes)
    other = Api(FakeCluster())
    query = {"advertise-addr": "eth1", "listen-addr": "eth1:4000"}
    answer = await other.front.answer("restore", request(query=query, body=taken.body))
    assert answer.body == b'"n1"\n'
    ((state, asked),) = other.cluster.requests
    assert state == unpack(taken.body, State)
    assert isinstance(asked, InitRequest)
    assert (asked.advertise_addr, asked.listen_addr) == ("eth1", "eth1:4000")


async def test_a_node_in_a_swarm_takes_no_other(api: Api) -> None:
    status, message = await api.refused("restore")
    assert (status, message.partition(".")[0]) == (400, "this node is part of a swarm")
