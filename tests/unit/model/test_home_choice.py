"""Which node a group of a project's services gets, or why it gets none."""

import msgspec
import pytest

from swarmd.model.settings import home_label
from swarmd.model.storage.home_choice import (
    DataGroup,
    GroupVolume,
    HomeQuery,
    Obstacle,
    Refusal,
    StackState,
    choose_homes,
    needs_volume_list,
)
from swarmd.model.storage.places import Assumption, Places

DATA = GroupVolume(name="s_data")
EXTERNAL = GroupVolume(name="s_data", is_external=True)
STICKY = {"swarmd.sticky": "yes"}
GROUPED = {**STICKY, "swarmd.shared-home": "s_db"}
HOME = home_label("s_db", 1)
TAKE_OVER = Assumption(node_id="n3", homes=(HOME,), claimed=("s_data",))


def make_state(homes: str = "", marked: str = "", labels: dict | None = None) -> StackState:
    """With `labels`, the service s_db is deployed, and mounts s_data."""
    template = {"ContainerSpec": {"Mounts": [{"Type": "volume", "Source": "s_data"}]}}
    services = [{"Name": "s_db", "Labels": labels, "TaskTemplate": template}] if labels else []
    places = Places(homes={HOME: homes.split()}, old_copies={"s_data": marked.split()})
    return StackState("s", ["n1", "n2", "n3"], services, places)


def make_list(copies: dict | None = None, recorded: str = "", silent: str = "", **more) -> dict:
    """`copies` has the state of s_data on each node."""
    return {
        "Volumes": [
            {"Name": "s_data", "NodeID": node_id, "State": state}
            for node_id, state in (copies or {}).items()
        ],
        "Kept": [
            {"Name": "s_data", "NodeID": key, "Condition": "stamped"} for key in recorded.split()
        ],
        "Missing": [{"NodeID": key} for key in silent.split()],
        **more,
    }


def make_query(volume: GroupVolume = DATA, *, has_directory: bool = False, **more) -> HomeQuery:
    group = DataGroup(
        owner="s_db", services=("s_db",), volumes=(volume,), has_directory=has_directory
    )
    return HomeQuery(groups=(group,), services=("s_db",), **more)


TWO_COPIES = {"n1": "orphan", "n2": "orphan"}
LOST = {"LostSlots": ["s_db.1"]}
#: What is shown → the query, the state, the list, and the node or the refusal.
CASES = {
    "a new volume": (make_query(), make_state(), make_list(), ""),
    "a new volume at a former home": (make_query(), make_state("n2"), make_list(), "n2"),
    "the only copy, whatever the former home": (
        make_query(),
        make_state("n1"),
        make_list({"n2": "orphan"}),
        "n2",
    ),
    "a record before other copies": (
        make_query(),
        make_state(),
        make_list(TWO_COPIES, recorded="n2"),
        "n2",
    ),
    "a record whose volume is gone": (make_query(), make_state(), make_list(recorded="n2"), "n2"),
    "a copy in use before a record": (
        make_query(),
        make_state(),
        make_list({"n1": "in use"}, recorded="n2"),
        "n1",
    ),
    "no marked copy, even in use": (
        make_query(),
        make_state(marked="n1"),
        make_list({"n1": "in use", "n2": "orphan"}),
        "n2",
    ),
    "a deployed group's home before a copy in use": (
        make_query(),
        make_state("n2", labels=GROUPED),
        make_list({"n1": "in use"}),
        "n2",
    ),
    "the recorded one of two homes, if the other is marked": (
        make_query(),
        make_state("n1 n2", "n1", GROUPED),
        make_list(recorded="n2"),
        "n2",
    ),
    "no copy for a slot that waits for its restore": (
        make_query(),
        make_state(),
        make_list({"n1": "orphan"}, **LOST),
        "",
    ),
    "a silent node that the user has ruled out": (
        make_query(ignored_nodes=("n2",)),
        make_state(),
        make_list(silent="n2"),
        "",
    ),
    "a take-over before records, marks and homes": (
        make_query(assumptions=(TAKE_OVER,)),
        make_state("n1", marked="n3"),
        make_list({"n1": "in use", "n3": "old copy"}, recorded="n1"),
        "n3",
    ),
    "a volume that a take-over creates": (
        make_query(assumptions=(Assumption(node_id="n3", created=("s_data",)),)),
        make_state(),
        make_list(TWO_COPIES),
        "n3",
    ),
    "an adopted volume before a left one": (
        make_query(assumptions=(Assumption(node_id="n3", adopted=("s_data",)),)),
        make_state(),
        make_list({"n1": "orphan"}),
        "n3",
    ),
    "a home does not decide between two copies": (
        make_query(),
        make_state("n1"),
        make_list(TWO_COPIES),
        Refusal(Obstacle.SEVERAL_COPIES, ["n1", "n2"], "s_data"),
    ),
    "nor does a record, for an external volume": (
        make_query(EXTERNAL),
        make_state(),
        make_list(TWO_COPIES, recorded="n2"),
        Refusal(Obstacle.SEVERAL_COPIES, ["n1", "n2"], "s_data"),
    ),
    "nor the home of a service outside a group, against a copy in use": (
        make_query(),
        make_state("n2", labels=STICKY),
        make_list({"n1": "in use"}),
        Refusal(Obstacle.SEVERAL_COPIES, ["n1", "n2"], "s_data"),
    ),
    "only a marked copy": (
        make_query(),
        make_state(marked="n1"),
        make_list({"n1": "old copy"}),
        Refusal(Obstacle.ONLY_OLD_COPIES, ["n1"], "s_data"),
    ),
    "a silent node may have a volume that no other has": (
        make_query(),
        make_state(),
        make_list(silent="n2"),
        Refusal(Obstacle.UNSEARCHED, ["n2"], "s_data"),
    ),
    "a silent former home may have a newer copy": (
        make_query(ignored_nodes=("n2",)),
        make_state("n2"),
        make_list({"n1": "orphan"}, silent="n2"),
        Refusal(Obstacle.SILENT_NODE, ["n2"]),
    ),
    "a silent node becomes no home": (
        make_query(),
        make_state(),
        make_list(recorded="n2", silent="n2"),
        Refusal(Obstacle.SILENT_NODE, ["n2"]),
    ),
    "an external volume that nobody has": (
        make_query(EXTERNAL),
        make_state(),
        make_list(),
        Refusal(Obstacle.MISSING_EXTERNAL, volume="s_data"),
    ),
    "a directory at home, and a volume elsewhere": (
        make_query(has_directory=True),
        make_state("n1"),
        make_list({"n2": "orphan"}),
        Refusal(Obstacle.SCATTERED, ["n1", "n2"]),
    ),
    "a directory without a home": (
        make_query(has_directory=True),
        make_state(),
        make_list({"n2": "orphan"}),
        Refusal(Obstacle.UNPLACED_DIRECTORY),
    ),
    "a copy of a slot that is lost without a backup": (
        make_query(),
        make_state(),
        make_list({"n1": "orphan"}, UndecidedSlots=["s_db.1"], **LOST),
        Refusal(Obstacle.UNDECIDED_LOSS, ["n1"]),
    ),
    "the recorded copy of a lost slot before the others": (
        make_query(),
        make_state(),
        make_list(TWO_COPIES, recorded="n2", UndecidedSlots=["s_db.1"], **LOST),
        Refusal(Obstacle.UNDECIDED_LOSS, ["n2", "n1"]),
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_the_choice(name: str) -> None:
    query, state, listed, expected = CASES[name]
    (choice,) = choose_homes(query, state, listed).choices
    assert (choice.refusal or choice.node_id) == expected
    assert not (choice.refusal and choice.node_id)


@pytest.mark.parametrize("name", CASES)
def test_the_nodes_are_asked_whenever_their_lists_matter(name: str) -> None:
    query, state, listed, _ = CASES[name]
    is_needed = needs_volume_list(query, state)
    assert is_needed == (name != "a deployed group's home before a copy in use")
    if not is_needed:
        assert choose_homes(query, state, None) == choose_homes(query, state, listed)


def test_a_query_with_an_unknown_field_is_not_answered_without_it() -> None:
    with pytest.raises(msgspec.ValidationError, match="unknown field `IsShared`"):
        msgspec.convert({"Groups": [{"Volumes": [{"Name": "a", "IsShared": True}]}]}, HomeQuery)
