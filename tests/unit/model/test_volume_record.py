"""Each transition of a volume's record, as rows: the record before, the event, the record after."""

import inspect
from collections.abc import Callable
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.storage import volume_record
from swarmd.model.storage.stamps import CopyRole, Sighting, Stamp
from swarmd.model.storage.volume_record import VolumeRecord
from tests.unit.store.helpers.volume_records import HOME, parse

OTHER_HOME = "swarmd.home.db.2"
#: The number for a new generation.
NEXT = 20


def stamp(generation: int, role: str = "current", identity: str = "data") -> Stamp:
    return Stamp(name="data", id=identity, generation=generation, role=CopyRole(role))


class Event(NamedTuple):
    name: str
    apply: Callable[[VolumeRecord], VolumeRecord]


def event(name: str, *args: object, **options: object) -> Event:
    return Event(name, lambda record: getattr(volume_record, name)(record, *args, **options))


def finds(found: Stamp | None = None, **facts: bool) -> Event:
    return event("observe_current", Sighting(stamp=found, **facts), NEXT)


def shows(node: str, found: Stamp) -> Event:
    return event("observe_other", node, found)


FINDS_NO_VOLUME = event("observe_current", None, NEXT)
START_ON_B = event("start_on", "b", NEXT)
B_CLAIMS = event("follow_claim", "b")
UNCHANGED = ""

ROWS = {
    "a label of an old copy is older than the record": (
        "a@10 new",
        event("add_old_copy", "b"),
        "a@10 new, b@0 old",
    ),
    "an old copy turns out to be a rival": (
        "a@10 stamped, b@5 old",
        event("add_rival", "b"),
        "a@10 stamped, b@0 rival",
    ),
    "a slot that may start empty takes no old copy": (
        "a@10 stamped, b@5 old",
        START_ON_B,
        "b@20 new, a@10 old",
    ),
    "a requested copy is taken as it is, and the former one keeps its writes": (
        "a@10 stamped, b@5 old, asks b",
        START_ON_B,
        "b@20 chosen, a@10 old+",
    ),
    "a missing copy has no writes to keep": (
        "a@10 missing, asks b",
        START_ON_B,
        "b@20 chosen, a@10 old",
    ),
    "a requested rival has to show a stamp": (
        "a@10 stamped, b@12 rival, asks b",
        START_ON_B,
        "b@20 claimed, a@10 old+",
    ),
    "a rival that never had a stamp need not": (
        "a@10 new, b@0 rival, asks b",
        START_ON_B,
        "b@20 chosen, a@10 old",
    ),
    "staying at home gives the rival up": (
        "b@10 stamped, a@12 rival, asks b",
        START_ON_B,
        "b@20 chosen, a@12 old+",
    ),
    "staying on a replaced copy gives up all earlier generations": (
        "b@10 replaced, asks b",
        START_ON_B,
        "b@20 chosen, chosen at 20",
    ),
    "a task that already writes to another copy gives nothing up": (
        "a@10 stamped, asks b",
        event("start_on", "b", NEXT, is_contested=True),
        "b@20 chosen, a@10 rival",
    ),
    "a request alone changes no copy": (
        "a@10 stamped",
        event("request", "b"),
        "a@10 stamped, asks b",
    ),
    "a request is withdrawn": ("a@10 stamped, asks b", event("withdraw", "b"), "a@10 stamped"),
    "another node's request stays": ("a@10 stamped, asks c", event("withdraw", "b"), UNCHANGED),
    "a move carries all writes, under the generation of its stamp": (
        "a@10 stamped, b@5 old, asks c",
        event("fill", "b", NEXT, stamp(15, "incoming")),
        "b@15 stamped, a@10 old",
    ),
    "a restore in place makes the rival old": (
        "a@10 missing, b@12 rival",
        event("fill", "a", NEXT, stamp(15, "incoming")),
        "a@15 stamped, b@12 old+",
    ),
    "a move without a stamp is stamped later": (
        "a@10 stamped",
        event("fill", "b", NEXT, None),
        "b@20 chosen, a@10 old",
    ),
    "so is one that began before the record": (
        "a@10 new",
        event("fill", "b", NEXT, stamp(15, "incoming", identity="other")),
        "b@20 chosen, a@10 old",
    ),
    "an old copy has writes of its own": (
        "a@10 stamped, b@5 old, c@3 old",
        event("note_own_writes", "b"),
        "a@10 stamped, b@5 old+, c@3 old",
    ),
    "a missing copy is given up": ("a@10 missing", event("accept_loss", NEXT), "a@20 chosen"),
    "a copy that was never found is given up, and no old one takes its place": (
        "-@0 replaced, b@5 old",
        event("accept_loss", NEXT),
        "-@20 new, b@5 old, chosen at 20",
    ),
    "the current copy is removed": (
        "a@10 stamped, b@5 old",
        event("discard", "a"),
        "-@10 new, b@5 old",
    ),
    "an old copy is removed, with its request": (
        "a@10 stamped, b@5 old, asks b",
        event("discard", "b"),
        "a@10 stamped",
    ),
    "a hand-back leaves only old copies": (
        "a@10 stamped",
        event("release"),
        "-@10 replaced, a@10 old",
    ),
    "a hand-back leaves writes behind": (
        "a@10 stamped",
        event("release", has_own_writes=True),
        "-@10 replaced, a@10 old+",
    ),
    "a take-over follows a hand-back": (
        "-@10 replaced, a@10 old",
        event("take_over", "b", NEXT),
        "b@20 chosen, a@10 old",
    ),
    "a start confirms the first stamp": ("a@10 new", event("confirm", stamp(10)), "a@10 stamped"),
    "an earlier generation's start does not": ("a@10 new", event("confirm", stamp(5)), UNCHANGED),
    "a start does not undo a report": ("a@10 missing", event("confirm", stamp(10)), UNCHANGED),
    "the stamp is there": ("a@10 chosen", finds(stamp(10)), "a@10 stamped"),
    "the volume is back": ("a@10 missing", finds(stamp(10)), "a@10 stamped"),
    "a new volume is yet to be created": ("a@10 new", FINDS_NO_VOLUME, UNCHANGED),
    "a chosen old copy is yet to be stamped": ("a@10 chosen", finds(stamp(5, "old")), UNCHANGED),
    "an old copy is there in place of a new volume": (
        "a@10 new",
        finds(stamp(5, "old")),
        "a@10 replaced",
    ),
    "the volume was pruned": ("a@10 stamped", FINDS_NO_VOLUME, "a@10 missing"),
    "it was created again": ("a@10 stamped", finds(), "a@10 missing"),
    "a claimed copy was pruned": ("a@10 claimed", FINDS_NO_VOLUME, "a@10 missing"),
    "an earlier generation is there": ("a@10 stamped", finds(stamp(5)), "a@10 missing"),
    "the stamp is unreadable": ("a@10 stamped", finds(is_damaged=True), "a@10 damaged"),
    "a driver has the files": ("a@10 new", finds(is_unchecked=True), "a@10 unchecked"),
    "it no longer has": ("a@10 unchecked", finds(), "a@10 new"),
    "the stamp says that the data has moved": (
        "a@10 stamped",
        finds(stamp(10, "old")),
        "a@10 replaced",
    ),
    "an earlier stamp does not take that back": ("a@10 replaced", finds(stamp(5)), UNCHANGED),
    "the record has missed a restore in place": ("a@10 stamped", finds(stamp(15)), "a@20 chosen"),
    "another node has an old copy": (
        "a@10 stamped",
        shows("b", stamp(5, "old")),
        "a@10 stamped, b@5 old",
    ),
    "a later stamp moves nothing by itself": (
        "a@10 stamped",
        shows("b", stamp(15)),
        "a@10 stamped, b@15 rival",
    ),
    "an earlier one that nobody gave up is a rival too": (
        "a@10 stamped",
        shows("b", stamp(5)),
        "a@10 stamped, b@5 rival",
    ),
    "an old copy has not been told yet": ("a@10 stamped, b@5 old", shows("b", stamp(5)), UNCHANGED),
    "a host with an old copy has joined again": (
        "a@10 stamped, b@5 old",
        shows("c", stamp(5)),
        "a@10 stamped, b@5 old, c@5 old",
    ),
    "a copy that a person went on without is old": (
        "a@20 stamped, chosen at 20",
        shows("b", stamp(15)),
        "a@20 stamped, b@15 old, chosen at 20",
    ),
    "the copy that has replaced the old ones is found": (
        "-@0 replaced, a@10 old",
        shows("b", stamp(15)),
        "b@15 stamped, a@10 old",
    ),
    "one from before them is not that copy": (
        "-@0 replaced, a@10 old",
        shows("b", stamp(5)),
        "-@0 replaced, a@10 old, b@5 rival",
    ),
    "a node that claims the slot has to show the stamp": (
        "a@10 replaced",
        B_CLAIMS,
        "b@10 stamped",
    ),
    "a rival that claims it is requested": (
        "a@10 replaced, b@15 rival",
        B_CLAIMS,
        "a@10 replaced, b@15 rival, asks b",
    ),
    "so is a claimant of data without a stamp": ("a@10 new", B_CLAIMS, "a@10 new, asks b"),
    "an heir takes a removed node's place": (
        "a@10 stamped",
        event("lose_node", "b", []),
        "b@10 stamped",
    ),
    "not for data without a stamp": ("a@10 new", event("lose_node", "b", []), UNCHANGED),
    "a rival with the same stamp takes it": (
        "a@10 stamped, b@10 rival",
        event("lose_node", NO_NODE, ["b"]),
        "b@10 stamped",
    ),
    "one with another stamp does not": (
        "a@10 stamped, b@15 rival",
        event("lose_node", "b", ["b"]),
        UNCHANGED,
    ),
    "nor does one of two": (
        "a@10 stamped, b@10 rival, c@10 rival",
        event("lose_node", NO_NODE, ["b", "c"]),
        UNCHANGED,
    ),
    "three copies on removed nodes are remembered": (
        "a@10 stamped, b@1 old, c@2 old, d@3 old, e@4 old, f@5 old",
        event("trim", {"a", "b"}.__contains__),
        "a@10 stamped, b@1 old, d@3 old, e@4 old, f@5 old",
    ),
}


@pytest.mark.parametrize(("before", "happens", "after"), ROWS.values(), ids=ROWS)
def test_a_transition(before: str, happens: Event, after: str) -> None:
    changed = happens.apply(parse(before))
    assert replace(changed, revision=0) == parse(after or before)
    assert (changed.revision > 0) == (after != UNCHANGED)


def test_no_event_gives_a_node_two_copies_or_drops_a_copy_unasked() -> None:
    """Each row's event, on each row's record."""
    may_drop = {"discard", "trim", "follow_claim", "lose_node"}
    for record in {parse(before) for before, _, _ in ROWS.values()}:
        if record.node_id not in ("a", NO_NODE):  # the events take b and c for other nodes
            continue
        for _, happens, _ in ROWS.values():
            nodes = happens.apply(record).node_ids
            assert len(set(nodes)) == len(nodes), (record, happens.name)
            assert happens.name in may_drop or {*record.node_ids} <= {*nodes}, (
                record,
                happens.name,
            )


def test_a_new_record_awaits_its_stamp() -> None:
    assert volume_record.create("data", "data", NodeID("a"), 10, label=HOME) == parse("a@10 new")


def test_a_stamp_without_a_record_starts_no_task_by_itself() -> None:
    assert volume_record.from_stamp(replace(stamp(10), home=HOME)) == parse("-@0 replaced")


def test_the_first_stack_owns_the_volume_and_the_latest_slots_are_remembered() -> None:
    record = parse("a@10 stamped")
    labels = [f"swarmd.home.db{number}.1" for number in range(16)]
    for number, label in enumerate(labels):
        record = volume_record.add_home(record, label, f"stack{number}")
    assert record.stack == "stack0"
    assert record.homes == tuple(labels)
    assert volume_record.add_home(record, labels[0], "") is record
    assert volume_record.remove_home(record, labels[0]).homes == tuple(labels[1:])


@pytest.mark.parametrize(
    ("before", "own_after"),
    [("a@10 stamped, b@5 old, asks b", "b@20 chosen"), ("a@10 stamped, b@5 old", "b@20 new")],
)
def test_a_split_leaves_the_current_copy_to_the_other_slot(before: str, own_after: str) -> None:
    shared = replace(parse(before), homes=(OTHER_HOME, HOME))
    rest, own = volume_record.split(shared, HOME, parse("b@20 new"))
    assert replace(rest, revision=0) == replace(parse("a@10 stamped"), homes=(OTHER_HOME,))
    assert own == parse(own_after)


def test_each_transition_has_a_test() -> None:
    transitions = {
        name
        for name, function in inspect.getmembers(volume_record, inspect.isfunction)
        if function.__module__ == volume_record.__name__ and not name.startswith("_")
    }
    in_rows = {happens.name for _, happens, _ in ROWS.values()}
    assert transitions - in_rows == {"create", "from_stamp", "add_home", "remove_home", "split"}
