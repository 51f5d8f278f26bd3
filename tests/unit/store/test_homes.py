"""What a node remembers of its homes counts only where the records can have lost it."""

import pytest
from msgspec.structs import replace

from swarmd.dispatcher.nodes import MOST_DESCRIPTION_BYTES, described
from swarmd.dispatcher.scheduler.stateful import doubt
from swarmd.model.features import HOME_CHANGES_LEVEL
from swarmd.model.homes import MOST_CHANGES, MOST_LABEL_CHARS, HomeChange, merged
from swarmd.model.settings import home_label
from swarmd.store.entry import PutCluster
from swarmd.store.homes import recorded_changes, relabelled, whereabouts
from swarmd.wire.packed import pack
from tests.unit.dispatcher.scheduler.test_stateful import places, started, sticky

HOME = home_label("web", 1)


def restored(level: int = HOME_CHANGES_LEVEL):
    """A cluster that was restored 100 s after the slot got its home; that home; another node."""
    cluster, homes = started(sticky(1))
    cluster.pass_time(100)
    record = replace(cluster.tables.cluster, begun_at=cluster.now, feature_level=level)
    cluster.commit(PutCluster(record=record))
    return cluster, homes[1], min(cluster.tables.nodes().keys() - {homes[1]})


def tell(cluster, node_id: str, *, is_home: bool, ago_s: int) -> None:
    change = HomeChange(is_home=is_home, at=cluster.now - ago_s * 10**9)
    description = replace(cluster.tables.node(node_id).description, homes={HOME: change})
    cluster.commit(*described(cluster.tables, node_id, description))


def test_one_nodes_word_moves_no_slot_but_asks_for_a_decision() -> None:
    cluster, home, other = restored()
    tell(cluster, other, is_home=True, ago_s=50)
    assert places(cluster) == {1: home}
    why = doubt(cluster.tables, cluster.tables.service_named("web"), 1)
    assert f"host-{other} says that it has newer data of slot 1 than host-{home}" in why
    assert whereabouts(cluster.tables, HOME).heir is None
    tell(cluster, home, is_home=False, ago_s=49)
    assert whereabouts(cluster.tables, HOME).heir.id == other


@pytest.mark.parametrize("ago_s", [-(10**6), 0, 200], ids=["future", "since", "before the home"])
def test_a_claim_that_the_records_cannot_have_lost_is_ignored(ago_s: int) -> None:
    cluster, _, other = restored()
    tell(cluster, other, is_home=True, ago_s=ago_s)
    assert not whereabouts(cluster.tables, HOME).is_in_doubt


def test_nothing_is_stored_or_told_while_a_manager_is_older() -> None:
    cluster, home, other = restored(HOME_CHANGES_LEVEL - 1)
    tell(cluster, other, is_home=True, ago_s=50)
    view = cluster.tables
    assert not view.node(other).description.homes
    assert not recorded_changes(view, view.node(home))
    assert not relabelled(view, view.node(other), {HOME: "yes"}, cluster.now).home_changes


def test_the_newest_changes_are_kept_and_fit_into_a_description() -> None:
    many = {
        f"{n:0{MOST_LABEL_CHARS}}": HomeChange(is_home=False, at=2**62 + n) for n in range(3000)
    }
    kept = merged({"x" * 5000: HomeChange(is_home=True, at=2**63 - 1)}, many)
    assert list(kept) == list(many)[-MOST_CHANGES:]
    assert len(pack(kept)) < MOST_DESCRIPTION_BYTES * 0.6
