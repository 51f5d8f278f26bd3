"""Who takes the place of a lost manager: one step at a time, from the records and what the leader hears."""

from collections.abc import Mapping

import msgspec
import pytest

from swarmd.dispatcher.control.succession import Succeed, changes, shortage, succession
from swarmd.model.ids import NodeID
from swarmd.model.node import (
    Availability,
    EngineDescription,
    Member,
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Role,
)
from swarmd.model.settings import manager_grace
from swarmd.store.entry import PutNode
from swarmd.store.tables import Tables
from swarmd.store.view import View
from tests.unit.store.records import cluster

NOW = 10 * manager_grace({})
LONG_AGO = 1
JUST_NOW = NOW - 1
STANDBY = {"swarmd.manager": "yes"}
KEPT = {"swarmd.managers": "3"}


def node(
    name: str, since: int = LONG_AGO, *, up: bool = True, level: int = 3, **labels: str
) -> Node:
    """Managers are called m1 and so on, with a raft id alike."""
    role = Role.MANAGER if name.startswith("m") else Role.WORKER
    return Node(
        id=NodeID(name),
        spec=NodeSpec(
            labels={key.replace("_", "."): value for key, value in labels.items()},
            role=role,
            availability=Availability.ACTIVE,
        ),
        role=role,
        description=NodeDescription(hostname=f"host-{name}", feature_level=level),
        status=NodeStatus(state=NodeState.READY if up else NodeState.DOWN, since=since),
        member=Member(raft_id=name, address="") if role is Role.MANAGER else None,
    )


def view(*nodes: Node, settings: Mapping[str, str] = KEPT) -> View:
    tables = Tables()
    tables.cluster = msgspec.structs.replace(cluster(**settings), feature_level=3)
    for one in nodes:
        tables.put_node(one)
    return tables.view()


def spare(name: str, **labels: str) -> Node:
    return node(name, swarmd_manager="yes", **labels)


M1 = node("m1")
M2 = node("m2")
M3 = node("m3")
LOST = node("m3", up=False)
SELF_NAMED = msgspec.structs.replace(
    node("w1"),
    description=NodeDescription(engine=EngineDescription(labels=STANDBY), feature_level=3),
)
BOTH = Succeed(NodeID("w1"), NodeID("m3"))


@pytest.mark.parametrize(
    ("why", "nodes", "step"),
    [
        ("all are there", [M1, M2, M3, spare("w1")], None),
        ("one is lost", [M1, M2, LOST, spare("w1")], BOTH),
        ("it may come back", [M1, M2, node("m3", JUST_NOW, up=False), spare("w1")], None),
        ("nobody was named", [M1, M2, LOST, node("w1"), node("w2", swarmd_manager="no")], None),
        ("only its engine has the label", [M1, M2, LOST, SELF_NAMED], None),
        ("the spare one is down", [M1, M2, LOST, node("w1", up=False, **STANDBY)], None),
        ("its swarmd is too old", [M1, M2, LOST, node("w1", level=2, **STANDBY)], None),
        ("a place is free", [M1, M2, spare("w1")], Succeed(NodeID("w1"), None)),
        ("others are enough", [M1, M2, LOST, node("m4"), spare("w1")], Succeed(None, LOST.id)),
        (
            "another zone is better",
            [
                *(node("m1", zone="a"), node("m2", zone="b"), node("m3", up=False, zone="c")),
                *(spare("w1", zone="a"), spare("w2", zone="b"), spare("w3", zone="c")),
            ],
            Succeed(NodeID("w3"), LOST.id),
        ),
    ],
)
def test_a_standby_worker_replaces_a_lost_manager(
    why: str, nodes: list[Node], step: Succeed | None
) -> None:
    assert succession(view(*nodes), ["m1", "m2"], NOW) == step, why


def test_managers_are_not_replaced_by_default() -> None:
    for settings in ({}, {"swarmd.managers": "0"}, {"swarmd.managers": "many"}):
        assert succession(view(M1, M2, LOST, spare("w1"), settings=settings), ["m1"], NOW) is None


def test_a_manager_whose_engine_is_away_keeps_its_vote() -> None:
    """Its node is down, and its tasks run elsewhere; Raft hears it all the time."""
    assert succession(view(M1, M2, LOST, spare("w1")), ["m1", "m2", "m3"], NOW) is None


def test_the_grace_period_of_managers_is_configurable() -> None:
    settings = {**KEPT, "swarmd.manager-grace": "1m"}
    away = node("m3", NOW - 61 * 10**9, up=False)
    assert succession(view(M1, M2, away, spare("w1")), ["m1", "m2"], NOW) is None
    assert succession(view(M1, M2, away, spare("w1"), settings=settings), ["m1", "m2"], NOW) == BOTH


def test_one_write_swaps_both_roles_and_records_the_reason() -> None:
    written = changes(view(M1, M2, LOST, spare("w1")), BOTH)
    records = [change.record for change in written if isinstance(change, PutNode)]
    assert [(one.id, one.spec.role) for one in records] == [
        ("w1", Role.MANAGER),
        ("m3", Role.WORKER),
    ]
    assert records[1].status.message == "was lost as a manager, host-w1 takes its place"


def test_a_shortage_of_managers_is_reported_with_advice() -> None:
    assert shortage(view(M1, M2, LOST, spare("w1"))) == ""
    assert shortage(view(M1, M2, LOST, settings={})) == ""
    said = shortage(view(M1, M2, LOST))
    assert "2 of the 3 managers" in said
    assert "no worker is on standby" in said
    assert said.endswith("swarmd node update --label-add swarmd.manager=yes NODE")
