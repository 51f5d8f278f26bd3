"""What a node reports of its faults, and what the leader keeps of that."""

import pytest

from swarmd.agent.faults import OomKills, StandingFaults
from swarmd.dispatcher.reports import NodeReports
from swarmd.model.faults import MAX_DETAIL_CHARS, MAX_FAULTS_PER_KIND, Fault, FaultKind, NodeHealth

PROXY = Fault(kind=FaultKind.PROXY)


def test_a_fault_is_reported_once_it_has_stood_without_a_break() -> None:
    standing = StandingFaults()
    beats = [[PROXY], [PROXY], [], [PROXY], [PROXY], [PROXY], [PROXY], []]
    reports = [standing.select(faults, 5 * beat) for beat, faults in enumerate(beats)]
    ages = [[fault.age_s for fault in report] for report in reports]
    assert ages == [[], [], [], [], [], [10], [15], []]


def test_many_faults_of_one_kind_leave_room_for_another() -> None:
    standing = StandingFaults()
    faults = [*(Fault(kind=FaultKind.OOM_KILLS, subject=str(n)) for n in range(999)), PROXY]
    standing.select(faults, 0)
    kinds = [fault.kind for fault in standing.select(faults, 10)]
    assert kinds == [FaultKind.OOM_KILLS] * MAX_FAULTS_PER_KIND + [FaultKind.PROXY]


@pytest.mark.parametrize(
    ("times", "ends_at"), [([0], 90), ([0, 4, 8], 98), ([0, 300, 301], 901), ([0, 3000], 6600)]
)
def test_rare_oom_kills_are_one_lasting_fault(times: list[int], ends_at: int) -> None:
    kills = OomKills()
    for time in times:
        kills.record("service", "task", time)
    assert [fault.count for fault in kills.list_faults(ends_at - 1)] == [len(times)]
    assert list(kills.list_faults(ends_at)) == []
    assert kills.totals == {"service": len(times)}


def test_the_leader_keeps_a_bounded_and_printable_report() -> None:
    wild = Fault(kind="proxy", detail="\x1b[2J\n" * 999, count=-1, age_s=2**63)
    reports = NodeReports()
    reports.record("n", NodeHealth(wall=0, faults=(Fault(kind="newer"), *[wild] * 999)), 0)
    faults = reports.by_node["n"].faults
    assert len(faults) == MAX_FAULTS_PER_KIND
    (kept,) = set(faults)
    assert kept.detail.isprintable()
    assert (len(kept.detail), kept.count, kept.age_s) == (MAX_DETAIL_CHARS, 0, 10**8)
    reports.record("n", None, 0)  # it was downgraded
    assert reports.by_node == {}


def test_one_late_heartbeat_is_no_offset_of_the_clock() -> None:
    reports = NodeReports()
    offsets = []
    for wall in (100, 60, 100, 500, 500):
        reports.record("n", NodeHealth(wall=wall), 100)
        offsets.append(reports.by_node["n"].clock_offset)
    assert offsets == [0, 0, 0, 0, 400]
