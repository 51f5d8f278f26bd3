"""A node's counters become rates and a day's series."""

import pytest
from msgspec.structs import replace

from swarmd.errors import WireError
from swarmd.model.usage import POINTS, STEP_S, Load, Series
from swarmd.ports import Reading
from swarmd.ports.traffic import Tally
from swarmd.usage.recorder import MOST_IDLE, Recorder, Sample, TaskReading
from swarmd.wire.packed import pack, unpack


def sample(at, connections=None, **cpu_s):
    """Tasks are named `service_slot`; each uses 100 bytes."""
    tasks = {
        name: TaskReading(
            service_id=name.partition("_")[0],
            service_name="",
            name=name,
            reading=Reading(cpu_ns=int(seconds * 1e9), memory_bytes=100),
        )
        for name, seconds in cpu_s.items()
    }
    return Sample(at=at, tasks=tasks, connections=connections or {})


def recorded(*samples):
    recorder = Recorder()
    for one in samples:
        recorder.record(one)
    return recorder


def test_a_service_uses_what_its_tasks_used_between_two_samples():
    recorder = recorded(
        sample(0, {"web": 7}, web_1=100, web_2=0), sample(10, {"web": 57}, web_1=105, web_2=10)
    )
    load = Load(tasks=2, cores=1.5, memory_bytes=200, connections=5)
    assert recorder.current.services == {"web": load}


def test_counters_from_before_a_restart_of_swarmd_cause_no_spike():
    assert recorded(sample(0), sample(5, {"web": 10**6}, web_1=86400)).current.services == {}


def test_a_counter_that_was_reset_counts_from_zero():
    recorder = recorded(sample(0, {"web": 900}), sample(5, {"web": 10}))
    assert recorder.current.services["web"].connections == 2


def test_each_minute_has_the_mean_of_its_samples_and_zero_after_the_last_task():
    used = {0: 0, 20: 20, 40: 20, 60: 60}
    recorder = recorded(*(sample(at, web_1=s) for at, s in used.items()), sample(190))
    assert recorder.series("web").cores == [0.5, 2, 0, 0]


def test_requests_that_no_proxy_counts_are_not_zero():
    def counted(at, web):
        return replace(sample(at, web_1=0, db_1=0), requests={"web": web, "idle": 4})

    recorder = recorded(counted(0, 0), counted(10, 50), counted(60, 50))
    found = {name: recorder.series(name).requests for name in ("web", "idle", "db", "gone")}
    assert found == {"web": [5, 0], "idle": [0], "db": (), "gone": ()}
    assert recorder.series("web").plus(Series(requests=[2])).requests == [5, 2]


def test_a_series_ends_after_a_day():
    recorder = recorded(*(sample(n * STEP_S, web_1=0) for n in range(POINTS + 50)))
    assert recorder.series("web").memory_bytes == [100] * POINTS


def test_of_the_services_that_left_only_the_latest_are_kept():
    count = MOST_IDLE + 10
    recorder = recorded(*(sample(n, web_1=0, **{f"{n // 2}_1": 0}) for n in range(2 * count)))
    assert [n for n in range(count) if not recorder.series(str(n)).cores] == list(range(9))
    assert recorder.series("web").cores


def test_series_of_nodes_are_added_from_their_ends():
    assert Series(cores=[1, 2, 3]).plus(Series(cores=[10])).cores == [1, 2, 13]


@pytest.mark.parametrize("points", [[float("nan")], [float("inf")], [-1], [0] * (POINTS + 1)])
def test_a_node_cannot_spoil_the_sum(points):
    with pytest.raises(WireError):
        unpack(pack(Series(cores=points)), Series)


def test_each_minute_has_its_answers_and_kills_from_the_first_one_on():
    def counted(at, kills, **totals):
        answers = {"web": Tally(**totals), "idle": Tally()}
        return Sample(at=at, answers=answers, oom_kills={"db": kills} if kills else {})

    recorder = recorded(
        sample(0),
        counted(5, 0, requests=100),
        counted(10, 1, requests=104, times=(4,)),
        counted(15, 3, requests=110, times=(10,)),
        counted(125, 3, requests=115, errors=3, times=(10, 0, 2)),
    )
    web = recorder.series("web")
    assert (web.answers, web.errors, web.answer_times) == ([10, 0, 5], [3], [[10, 0, 0], [], [2]])
    assert recorder.series("db").oom_kills == [3, 0, 0]
    assert (recorder.series("idle").answers, recorder.series("db").answers) == ([0], ())
    recorder.record(sample(2 * POINTS * STEP_S))
    assert recorder.series("web").errors == [0] * POINTS
