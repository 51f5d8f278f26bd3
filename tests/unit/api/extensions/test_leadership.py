"""`POST /swarmd/transfer-leadership`: who is asked to lead, and what is said if he does not."""

import re

import pytest

from swarmd.errors import ConflictError
from swarmd.model.ids import NodeID
from swarmd.store.entry import PutNode
from swarmd.wire.node import ManagerStatus
from tests.unit.api.fake_cluster import Api, FakeCluster, manager, worker

ROUTE = "transfer_leadership"


@pytest.fixture
async def three(api: Api) -> Api:
    """Managers n1, which leads, n2, and n3, which the leader does not reach; n4 is a worker."""
    cluster = api.cluster
    nodes = [manager("n2"), manager("n3"), worker("n4")]
    await cluster.commit(*(PutNode(record=node) for node in nodes))
    cluster.managers |= {
        NodeID("n2"): ManagerStatus(is_leader=False, is_reachable=True),
        NodeID("n3"): ManagerStatus(is_leader=False, is_reachable=False),
    }
    return api


async def test_another_manager_leads_and_the_answer_names_it(three: Api) -> None:
    answer = await three.ask(ROUTE, body={})
    assert answer.body == b'{"ID":"n2","Hostname":"host-n2"}\n'
    answer = await three.ask(ROUTE, body={}, query={"to": "host-n1"})
    assert answer.body == b'{"ID":"n1","Hostname":"host-n1"}\n'
    assert three.cluster.requests == [None, "n1"]


async def test_who_leads_already_is_not_asked(three: Api) -> None:
    answer = await three.ask(ROUTE, body={}, query={"to": "n1"})
    assert answer.status == 200
    assert three.cluster.requests == []


@pytest.mark.parametrize(
    ("to", "status", "cause"),
    [
        ("n4", 400, "host-n4 .*not a manager.*Promote"),
        ("n3", 409, "host-n3 .*cannot reach"),
        ("n9", 404, "node n9 not found"),
    ],
)
async def test_who_cannot_lead_is_not_asked(three: Api, to: str, status: int, cause: str) -> None:
    refusal = await three.refused(ROUTE, body={}, query={"to": to})
    assert refusal[0] == status
    assert re.search(cause, refusal[1])
    assert three.cluster.requests == []


async def test_a_leader_that_leads_on_says_why(three: Api) -> None:
    three.cluster.failures = [ConflictError("it did not take over in time")]
    status, message = await three.refused(ROUTE, body={}, query={"to": "n2"})
    assert status == 409
    assert re.search("host-n2.*it did not take over in time.*host-n1 is still", message)


async def test_an_answer_that_is_lost_does_not_hand_leadership_on_once_more(three: Api) -> None:
    """The leader that gave it leads no more, and connections to it are given up."""
    asked = Api(FakeCluster(first_token=1000))
    asked.cluster.tables = three.cluster.tables
    asked.cluster.said = three.cluster.said
    asked.cluster.managers = three.cluster.managers
    asked.cluster.leads = False
    asked.cluster.leader = three.nouns
    asked.cluster.lost_answers = 1
    answer = await asked.ask(ROUTE, body={})
    assert answer.body == b'{"ID":"n2","Hostname":"host-n2"}\n'
    assert three.cluster.requests == [None]
