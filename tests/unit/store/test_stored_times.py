"""A reset of cluster time knows every stored time, and turns no logical time back."""

import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarmd import model
from swarmd.model.storage.operation import Backup, Mode
from swarmd.model.time_reset import TimeReset
from swarmd.store import stored_times
from swarmd.store.clock import choose_start, find_agreed_offset, find_median_offset

DAY = 86_400 * 10**9
UNCHANGED = {
    "logical": """Cluster.former_epochs
        Cluster.begun_at ClusterSummary.begun_at Demoted.at HomeChange.at Loss.lost_at
        Loss.bound_at TimeReset.at TimeReset.right_until""",
    "written in a certificate": """Certificate.expires_at Certificate.renew_at Demoted.until
        Removed.until Node.certificate_expires_at""",
    "in no record": """Event.time SessionMessage.begun_at NodeHealth.wall NetworkPart.created_at
        FolderState.adopted_at LogSubscription.resume_at LogPosition.at""",
}


def test_each_time_in_the_model_is_corrected_or_known_to_need_no_correction() -> None:
    """Add a new field to a table in `store/stored_times.py`, or above."""
    found = {
        f"{kind}.{field}"
        for path in Path(model.__file__).parent.rglob("*.py")
        for kind, body in re.findall(r"(?m)^class (\w+).*\n((?: .*\n|\n)+)", path.read_text())
        for field in re.findall(r"(?m)^    (\w+): .*\bTimestamp\b", body)
    }
    corrected = {
        f"{kind.__name__}.{field}"
        for table in (
            stored_times._EVENT_FIELDS,
            stored_times._DEADLINE_FIELDS,
            stored_times._HOST_CLOCK_FIELDS,
        )
        for kind, fields in table.items()
        for field in fields.split()
    }
    assert corrected <= found
    assert found - corrected == set(" ".join(UNCHANGED.values()).split())


@pytest.mark.parametrize(("step", "times"), [(-400, (500, 550)), (400, (900, 550))])
def test_each_reported_time_of_a_backup_is_corrected_only_if_it_is_in_the_future(step, times):
    backup = Backup(id="b", at=900, mode=Mode.STOPPED, twin_at=550)
    shifted = stored_times._shift(backup, TimeReset(at=1000, step=step, right_until=100))
    assert (shifted.at, shifted.twin_at) == times


@given(st.integers(-400, 400), st.integers(0, 2000))
def test_logical_time_keeps_its_order_and_meets_cluster_time_again(step: int, time: int) -> None:
    reset = TimeReset(at=1000, step=step, right_until=100)
    assert reset.to_logical(time) <= reset.to_logical(time + 1)
    assert reset.to_logical(reset.new_time + 1) > reset.at
    assert reset.to_logical(1401 + time) == 1401 + time
    if time <= 100 or 500 < time <= 1000:  # it may have been stored
        assert reset.to_logical(reset.shift(time)) == time
    if time > reset.new_time:
        assert 0 <= time - reset.from_logical(reset.to_logical(time)) <= 1


@pytest.mark.parametrize(
    ("offsets", "managers", "median", "agreed"),
    [
        ([DAY], 1, DAY, DAY),
        ([DAY], 3, 0, None),
        ([DAY, 0], 2, 0, None),
        ([-DAY, 0], 2, 0, None),
        ([DAY, DAY], 3, DAY, DAY),
        ([DAY, 1, 2], 3, 2, 2),
        ([DAY, 0, -DAY], 3, 0, None),
    ],
)
def test_a_clock_offset_needs_a_majority_of_managers(
    offsets: list[int], managers: int, median: int, agreed: int | None
):
    assert find_median_offset(offsets, managers) == median
    assert find_agreed_offset(offsets, managers) == agreed


def test_of_two_clocks_the_earlier_starts_the_swarm_unless_it_is_before_the_log() -> None:
    assert choose_start([9 * DAY, 2 * DAY], last_entry=DAY) == 2 * DAY
    assert choose_start([0, 2 * DAY], last_entry=DAY) == 2 * DAY
