"""Where a slot's data is, as rows of its homes, the records of its volumes, and the answer."""

from collections.abc import Sequence
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, Node, NodeSpec, NodeState, NodeStatus, Role
from swarmd.model.settings import STICKY
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.loss import Loss
from swarmd.store.data_location import is_lost, is_old_copy, locate_data, may_be_newest
from swarmd.store.entry import Kind
from swarmd.store.rows import ROW_OF
from swarmd.store.tables import Tables
from tests.unit.dispatcher.cluster import spec
from tests.unit.store.helpers.volume_records import HOME, parse

VOLUMES = ("data", "logs")


class Facts(NamedTuple):
    #: one letter for each node, of a, b and c
    homes: str
    #: of the first `VOLUMES`, which the slot mounts; empty for one without a record
    records: Sequence[str]
    #: the nodes on which the first is marked as an old copy
    marked: str = ""
    #: the home that the slot has lost
    lost: str = ""
    folder: str = ""
    down: str = ""

    def make_view(self) -> Tables:
        tables = Tables()
        for name in "abc":
            node = Node(
                id=NodeID(name),
                spec=NodeSpec(labels={}, role=Role.WORKER, availability=Availability.ACTIVE),
                status=NodeStatus(state=NodeState.DOWN if name in self.down else NodeState.READY),
                homes={HOME: "yes"} if name in self.homes else {},
                old_copies={VOLUMES[0]: "yes"} if name in self.marked else {},
            )
            tables.put_node(node)
        for name, text in zip(VOLUMES, self.records, strict=False):
            if text:
                tables.put_volume(parse(text, name))
        if self.lost:
            loss = Loss(service="db", slot=1, hostname="", lost_at=1, node_id=NodeID(self.lost))
            ROW_OF[Kind.LOSS].write(tables, loss)
        return tables

    def make_spec(self) -> ServiceSpec:
        names = VOLUMES[: len(self.records)]
        mounts = [Mount(type="volume", source=name, target=f"/{name}") for name in names]
        if self.folder:
            mounts.append(Mount(type="bind", source=self.folder, target="/files"))
        plain = spec(1, name="db", labels={STICKY: "yes"})
        container = replace(plain.task_template.container_spec, mounts=tuple(mounts))
        return replace(plain, task_template=replace(plain.task_template, container_spec=container))


def describe(facts: Facts) -> str:
    location = locate_data(facts.make_view(), facts.make_spec(), 1)
    parts = [location.verdict.name.lower().replace("_", " ")]
    if location.target:
        parts[0] += f" to {location.target.id}"
    parts += (f"{record.name} is unusable" for record in location.unusable)
    parts += (f"{node.id} is outdated" for node in location.nodes.outdated)
    if claimant := location.nodes.claimant:
        parts.append(f"{claimant.id} {'inherits' if location.nodes.heir else 'claims'}")
    return ", ".join(parts)


MOVED = "b@20 stamped, a@10 old"
ROWS = {
    "a new slot": (Facts("", [""]), "in place"),
    "a home from before the records": (Facts("a", [""]), "in place"),
    "the home has the current copy": (Facts("b", [MOVED]), "in place"),
    "a slot without a home goes to its data": (Facts("", [MOVED]), "follows to b"),
    "so does one whose home has an old copy": (Facts("a", [MOVED]), "follows to b"),
    "unless a person has asked for that copy": (Facts("a", [f"{MOVED}, asks a"]), "in place"),
    "or has labelled the current one as old": (Facts("a", [MOVED], marked="b"), "in place"),
    "a slot leaves no folder behind": (Facts("a", [MOVED], folder="/srv/files"), "scattered"),
    "nor a volume": (Facts("a", [MOVED, "a@10 stamped"]), "scattered"),
    "nor one without a record": (Facts("a", [MOVED, ""]), "scattered"),
    "nor a rival": (Facts("a", ["b@20 stamped, a@10 rival"]), "scattered"),
    "volumes on two nodes give no home": (Facts("", [MOVED, "c@10 stamped"]), "scattered"),
    "a new volume is created beside the other": (Facts("", [MOVED, ""]), "follows to b"),
    "a driver's volume pulls no slot": (Facts("a", ["b@20 unchecked"]), "in place"),
    "nor does a removed node": (Facts("", ["gone@20 stamped"]), "in place"),
    "nor the home that the slot has lost": (Facts("", [MOVED], lost="b"), "in place"),
    "of two homes, a person removes one": (Facts("ab", [MOVED]), "undecided"),
    "a pruned volume": (Facts("a", ["a@10 missing"]), "in place, data is unusable"),
    "an unreadable stamp": (Facts("a", ["a@10 damaged"]), "in place, data is unusable"),
    "which a person has overruled": (Facts("a", ["a@10 damaged, asks a"]), "in place"),
    "only old copies": (Facts("", ["-@0 replaced, a@10 old"]), "in place, data is unusable"),
    "a loss says that already": (Facts("", ["-@0 replaced, a@10 old"], lost="c"), "in place"),
    "a rival alone moves nothing": (Facts("a", ["a@10 stamped, b@20 rival"]), "in place, b claims"),
    "nor counts if it is labelled as old": (
        Facts("a", ["a@10 stamped, b@20 rival"], marked="b"),
        "in place",
    ),
    "it inherits if the home agrees": (
        Facts("a", ["a@10 replaced, b@20 rival"]),
        "in place, data is unusable, a is outdated, b inherits",
    ),
    "but not beside a second rival": (
        Facts("a", ["a@10 replaced, b@20 rival, c@30 rival"]),
        "in place, data is unusable, c claims",
    ),
    "it inherits from a removed home": (
        Facts("", ["gone@10 stamped, b@20 rival"]),
        "undecided, b inherits",
    ),
    "but not one of two rivals": (
        Facts("", ["gone@10 stamped, b@20 rival, c@30 rival"]),
        "undecided, c claims",
    ),
}


@pytest.mark.parametrize(("facts", "answer"), ROWS.values(), ids=ROWS)
def test_where_the_data_is(facts: Facts, answer: str) -> None:
    assert describe(facts) == answer


@pytest.mark.parametrize(
    ("facts", "old"),
    [
        (Facts("a", ["a@20 stamped, b@10 old, c@15 rival"]), "b"),
        (Facts("a", ["a@20 stamped, b@10 old, asks b"]), ""),
        (Facts("a", ["a@20 stamped, c@15 rival"], marked="c"), "c"),
        (Facts("a", [""], marked="b"), "b"),
    ],
)
def test_which_copies_are_old(facts: Facts, old: str) -> None:
    view = facts.make_view()
    nodes = view.nodes().values()
    assert "".join(node.id for node in nodes if is_old_copy(view, node, "data")) == old


@pytest.mark.parametrize(
    ("facts", "eligible"),
    [
        (Facts("a", [MOVED]), "a"),
        (Facts("ab", [MOVED]), "b"),
        (Facts("ab", [MOVED], down="b"), "ab"),
        (Facts("ab", [""]), "ab"),
    ],
)
def test_on_which_homes_a_task_may_start(facts: Facts, eligible: str) -> None:
    location = locate_data(facts.make_view(), facts.make_spec(), 1)
    assert "".join(node.id for node in location.eligible) == eligible


def test_a_home_with_a_marked_copy_is_named() -> None:
    facts = Facts("ab", ["", ""], marked="bc")
    location = locate_data(facts.make_view(), facts.make_spec(), 1)
    assert [(node.id, names) for node, names in location.old_at_home] == [("b", ["data"])]


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (Facts("", [""]), False),
        (Facts("a", [""]), False),
        (Facts("a", [""], down="a"), True),
        (Facts("ab", [""], down="a"), False),
        (Facts("", [""], lost="gone"), True),
        (Facts("a", ["a@10 stamped, b@10 rival"], down="a"), False),
    ],
)
def test_when_a_slot_is_lost(facts: Facts, expected: bool) -> None:
    assert is_lost(facts.make_view(), ("db", 1)) is expected


@pytest.mark.parametrize(
    ("facts", "newest"),
    [
        (Facts("a", [""]), "a"),
        (Facts("a", [""], lost="c"), "ac"),
        (Facts("a", [""], marked="b"), "a"),
        (Facts("a", [""], marked="a"), "abc"),
    ],
)
def test_which_copies_without_a_record_may_be_the_newest(facts: Facts, newest: str) -> None:
    view = facts.make_view()
    nodes = [
        node for node in view.nodes().values() if may_be_newest(view, node, "data", HOME.__eq__)
    ]
    assert "".join(node.id for node in nodes) == newest
