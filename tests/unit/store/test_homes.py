"""What a node remembers of its homes counts only where the records can have lost it."""

import re

import pytest
from msgspec.structs import replace

from swarmd.dispatcher.nodes import MOST_DESCRIPTION_BYTES, described
from swarmd.dispatcher.scheduler.stateful import doubt
from swarmd.model.settings import MOVE_AFTER, home_label
from swarmd.model.storage.homes import MOST_CHANGES, MOST_LABEL_CHARS, HomeChange, merged
from swarmd.model.task import TaskState
from swarmd.store.data_location import whereabouts
from swarmd.store.entry import PutCluster
from swarmd.store.record_gaps import recorded_changes
from swarmd.wire.packed import pack
from tests.unit.dispatcher.scheduler.helpers.stateful import places, started, sticky
from tests.unit.volumes.helpers.states import mounting, seen

HOME = home_label("web", 1)


def restored():
    """A cluster that was restored 100 s after the slot got its home; that home; another node."""
    cluster, homes = started(sticky(1))
    cluster.pass_time(100)
    record = replace(cluster.tables.cluster, begun_at=cluster.now)
    cluster.commit(PutCluster(record=record))
    return cluster, homes[1], min(cluster.tables.nodes().keys() - {homes[1]})


def tell(cluster, node_id: str, *, is_home: bool, ago_s: int, **more) -> None:
    change = HomeChange(is_home=is_home, at=cluster.now - ago_s * 10**9)
    description = replace(cluster.tables.node(node_id).description, homes={HOME: change}, **more)
    cluster.commit(*described(cluster.tables, node_id, description))


def test_one_nodes_claim_moves_no_slot_but_asks_for_a_decision() -> None:
    cluster, home, other = restored()
    tell(cluster, other, is_home=True, ago_s=50)
    assert places(cluster) == {1: home}
    why = doubt(cluster.tables, cluster.tables.service_named("web"), 1)
    assert re.search(f"host-{other} .*newer data of web.1 .*host-{home}", why)
    assert whereabouts(cluster.tables, HOME).heir is None
    tell(cluster, home, is_home=False, ago_s=49)
    assert whereabouts(cluster.tables, HOME).heir.id == other


@pytest.mark.parametrize("ago_s", [-(10**6), 0, 200], ids=["future", "since", "before the home"])
def test_a_claim_that_the_records_cannot_have_lost_is_ignored(ago_s: int) -> None:
    cluster, _, other = restored()
    tell(cluster, other, is_home=True, ago_s=ago_s)
    assert not whereabouts(cluster.tables, HOME).is_in_doubt


def test_the_newest_changes_are_kept_and_fit_into_a_description() -> None:
    many = {
        f"{n:0{MOST_LABEL_CHARS}}": HomeChange(is_home=False, at=2**62 + n) for n in range(3000)
    }
    kept = merged({"x" * 5000: HomeChange(is_home=True, at=2**63 - 1)}, many)
    assert list(kept) == list(many)[-MOST_CHANGES:]
    assert len(pack(kept)) < MOST_DESCRIPTION_BYTES * 0.6


def test_an_overruled_claim_stays_overruled_when_the_home_is_gone() -> None:
    cluster, home, other = restored()
    tell(cluster, other, is_home=True, ago_s=200)
    cluster.settle()
    cluster.change_node(home, labels={})
    assert whereabouts(cluster.tables, HOME).heir is None
    assert not recorded_changes(cluster.tables.node(other))[HOME].is_home


def test_of_two_homes_the_one_that_remembers_its_loss_is_dropped() -> None:
    cluster, home, other = restored()
    cluster.change_node(other, labels={HOME: "yes"})
    tell(cluster, home, is_home=False, ago_s=50)
    cluster.set_status(cluster.running()[0], TaskState.FAILED)
    cluster.pass_time(60)
    assert places(cluster) == {1: other}


def test_a_host_of_the_same_name_has_not_joined_again_while_the_home_is_up() -> None:
    cluster, home, other = restored()
    tell(cluster, other, is_home=True, ago_s=50, hostname=f"host-{home}")
    why = doubt(cluster.tables, cluster.tables.service_named("web"), 1)
    assert why.startswith(f"node {other} says that it has newer data")


def test_move_after_counts_from_the_restore() -> None:
    cluster, homes = started(sticky(1, {MOVE_AFTER: "10m"}))
    cluster.down(homes[1])
    cluster.pass_time(590)
    cluster.commit(PutCluster(record=replace(cluster.tables.cluster, begun_at=cluster.now)))
    cluster.pass_time(590)
    assert places(cluster) == {}
    cluster.pass_time(20)
    assert places(cluster).keys() == {1}


def test_a_claimed_volume_is_not_called_an_old_copy() -> None:
    cluster, _, other = restored()
    cluster.deploy(sticky(1, container_spec=mounting("data-{{.Task.Slot}}")))
    assert seen(cluster, other, "data-1") == ("old copy", "web.1")
    tell(cluster, other, is_home=True, ago_s=50)
    assert seen(cluster, other, "data-1") == ("idle", "web.1")
