"""Who may call what, and who may answer as a manager: by role, certificate and record."""

import asyncio

import msgspec
import pytest

from swarmd.ca.issue import BACK_DATE, facts_of_node
from swarmd.errors import NotManagerError, NotPermittedError
from swarmd.health.doctor.facts import Examined, HostFacts, Way
from swarmd.model.assignment import ManagerAddress
from swarmd.model.cluster import HOUR
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, Node, NodeSpec, Role
from swarmd.peers import api_tunnel, methods
from swarmd.peers.identity import Identity
from swarmd.peers.trust import Trust
from swarmd.ports import Connection, Peer
from swarmd.store.tables import Tables
from swarmd.store.view import View
from tests.unit.daemon.swarm import WITHIN_S, Swarm
from tests.unit.peers.helpers.methods import (
    CLUSTER,
    DAY,
    DEMOTED,
    DEMOTED_AT,
    NOW,
    certificate_of,
    node_of,
)

RECORDS = {"m": "manager", "again": "manager", "w": "worker", "old": "worker"}
#: the worker's or the manager's whose port it is
IDENTITY = Identity(
    node_id=NodeID("me"),
    cluster_id=CLUSTER.id,
    role=Role.WORKER,
    certificate="mine",
    key="",
    trusted="",
    listen_address="",
    advertise_address="10.0.0.1:2377",
    managers=(ManagerAddress(node_id=NodeID("m"), address="10.0.0.2:2377"),),
    demoted=DEMOTED,
)


class Noon:
    """It is NOW."""

    @staticmethod
    def wall() -> int:
        return NOW


class Drawer:
    """Holds the one certificate of this node, issued 20 days ago."""

    @staticmethod
    def facts(_certificate: str) -> object:
        return facts_of_node(NodeID("me"), Role.WORKER, CLUSTER, NOW - 20 * DAY)


def records() -> View:
    """A manager's, of this moment."""
    tables = Tables()
    tables.cluster = CLUSTER
    tables.time = NOW
    for name, role in RECORDS.items():
        spec = NodeSpec(labels={}, role=Role(role), availability=Availability.ACTIVE)
        tables.put_node(Node(id=NodeID(name), spec=spec, role=Role(role)))
    return tables.view()


def trust(view: View | None) -> Trust:
    return Trust(lambda: IDENTITY, lambda: view, Noon(), Drawer())


def shown(node_id: str, role: str, issued_at: int = NOW - 15 * DAY) -> Peer:
    """Whoever shows this certificate."""
    return Peer(
        node_id=node_id,
        role=role,
        cluster_id="c",
        expires_at=NOW + DAY,
        valid_from=issued_at - BACK_DATE,
        host="10.0.0.2",
    )


#: a call that everybody may make, one that nodes may, three that managers may
CALLS = (methods.ROOT, methods.SESSION, methods.FORWARD, methods.STEP, methods.VISIT)


@pytest.mark.parametrize(
    ("who", "may"),
    [
        pytest.param(Peer(host="10.0.0.2"), CALLS[:1], id="without a certificate"),
        pytest.param(shown("w", "worker"), CALLS[:2], id="worker"),
        pytest.param(shown("m", "manager"), CALLS, id="manager"),
        pytest.param(shown("old", "manager"), CALLS[:2], id="demoted"),
        pytest.param(shown("again", "manager"), CALLS[:2], id="promoted again, with the old one"),
        pytest.param(shown("again", "manager", DEMOTED_AT + HOUR), CALLS, id="promoted again"),
        pytest.param(shown("w", "manager"), CALLS[:2], id="demoted by an older leader"),
        pytest.param(shown("removed", "manager"), CALLS[:1], id="removed"),
        pytest.param(shown("gone", "manager"), CALLS[:1], id="removed and forgotten"),
        pytest.param(shown("new", "manager", NOW), CALLS, id="a manager not yet heard of"),
    ],
)
def test_a_manager_lets_each_call_what_its_role_may(who: Peer, may: tuple[str, ...]) -> None:
    judge = trust(records())
    assert tuple(method for method in CALLS if is_permitted(judge, method, who)) == may
    assert judge.believes_member(who) is (methods.STEP in may)


def test_the_calls_that_give_keys_or_control_are_for_managers() -> None:
    judge = trust(records())
    worker = shown("w", "worker")
    assert {method for method in methods.RULES if not is_permitted(judge, method, worker)} >= {
        *(methods.LOCK, methods.EXAMINE, methods.USAGE, methods.SUMMON, methods.ENLIST),
        methods.SEARCH_LOGS,
        *(methods.FORWARD, methods.STEP, methods.VISIT),
    }


@pytest.mark.parametrize("who", [Peer(host="10.0.0.2"), shown("removed", "manager")])
def test_strangers_and_removed_nodes_may_only_join(who: Peer) -> None:
    judge = trust(records())
    permitted = {method for method in methods.RULES if is_permitted(judge, method, who)}
    assert permitted == {methods.ROOT, methods.JOIN, methods.MEET}


def test_a_client_of_a_manager_that_is_one_again_is_told_to_ask_another() -> None:
    """Until the manager has its new certificate: a refusal for good would be wrong."""
    with pytest.raises(NotManagerError):
        trust(records()).permit(methods.FORWARD, shown("again", "manager"))


def is_permitted(judge: Trust, method: str, who: Peer) -> bool:
    try:
        judge.permit(method, who)
    except Exception:  # NotManagerError too, which clients are told
        return False
    return True


@pytest.mark.parametrize("view", [None, records()], ids=["asked by a worker", "by a manager"])
@pytest.mark.parametrize(
    ("who", "words"),
    [
        (shown("m", "manager"), ""),
        (shown("w", "worker"), "10.0.0.2 shows the certificate of a worker, w"),
        (shown("old", "manager"), "10.0.0.2 is node old, which is a worker now"),
        (shown("again", "manager"), "10.0.0.2 is node again, which is a worker now"),
        # Its host has the address of one that was rebuilt while this node was away.
        (shown("new", "manager", NOW), ""),
    ],
    ids=["manager", "worker", "demoted", "promoted again, with the old one", "rebuilt"],
)
def test_only_a_manager_answers_as_one(view: View | None, who: Peer, words: str) -> None:
    assert told(trust(view), who) == words


def test_a_manager_is_not_taken_for_another_at_whose_address_it_answers() -> None:
    """Its certificate is older than this node's own, so this node would know it there."""
    other = shown("x", "manager", NOW - 30 * DAY)
    assert told(trust(None), other) == "10.0.0.2 is node x, not m"
    trust(None).judge_manager(other, "10.0.0.77:2377", "")


def told(judge: Trust, who: Peer) -> str:
    try:
        judge.judge_manager(who, "10.0.0.2:2377", "")
    except NotPermittedError as error:
        return str(error)
    return ""


def test_a_worker_that_was_told_nothing_goes_by_the_certificate() -> None:
    """It has just joined."""
    fresh = msgspec.structs.replace(IDENTITY, demoted=(), managers=())
    Trust(lambda: fresh, lambda: None, Noon(), Drawer()).judge_manager(
        shown("old", "manager"), "10.0.0.2:2377", ""
    )


def test_a_worker_remembers_which_managers_were_demoted(swarm: Swarm) -> None:
    """Whoever has an old copy of the state directory would give it containers to run."""

    async def story() -> None:
        world = swarm.world
        second = swarm.second
        third = swarm.third
        await swarm.join(second, Role.WORKER)
        await swarm.join(third, Role.MANAGER)
        assert await world.until(lambda: swarm.is_voter(swarm.node(third)), WITHIN_S)
        old = certificate_of(third)
        assert all(node_of(m).trust.believes_member(old) for m in (swarm.first, second))
        await swarm.give(third, Role.WORKER)
        assert await world.until(lambda: node_of(second).identity.demoted, WITHIN_S)
        assert not node_of(swarm.first).trust.believes_member(old)
        world.kill(second)
        world.revive(second)
        assert await world.until(lambda: second.is_up, WITHIN_S)
        with pytest.raises(NotPermittedError, match="which is a worker now"):
            node_of(second).trust.judge_manager(old, "10.9.9.9:2377", "")
        await swarm.give(third, Role.MANAGER)
        assert await world.until(lambda: swarm.is_voter(swarm.node(third)), WITHIN_S)
        assert node_of(second).trust.believes_member(certificate_of(third))
        assert not node_of(second).trust.believes_member(old)

    swarm.loop.run_until_complete(story())


def test_a_demoted_manager_loses_its_open_connection_to_a_workers_api(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def echo(connection: Connection, _socket: str) -> None:
        while True:
            connection.send(await connection.receive())

    monkeypatch.setattr(api_tunnel, "receive", echo)

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, Role.MANAGER)
        assert await swarm.world.until(lambda: swarm.is_voter(swarm.node(swarm.third)), WITHIN_S)
        kept = await node_of(swarm.first).visit(swarm.node(swarm.second))
        lost = await node_of(swarm.third).visit(swarm.node(swarm.second))
        await swarm.give(swarm.third, Role.WORKER)
        with pytest.raises(ConnectionError):
            async with asyncio.timeout(WITHIN_S):
                await lost.receive()
        kept.send(b"ps")
        assert await kept.receive() == b"ps"

    swarm.loop.run_until_complete(story())


def test_the_doctor_takes_no_nodes_answer_for_anothers(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nodes behind one router have one address, and the router leads it to one of them."""

    async def well(*_: object) -> Examined:
        return Examined(host=HostFacts())

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        there = node_of(swarm.second)
        monkeypatch.setattr(there.checker, "examine", well)
        for node_id, is_answered in ((there.identity.node_id, True), ("other", False)):
            way = Way(node_id=node_id, hostname="", address=there.identity.advertise_address)
            answered = await node_of(swarm.first).checker._ask(way, ())
            assert (answered.examined is not None) is is_answered

    swarm.loop.run_until_complete(story())
