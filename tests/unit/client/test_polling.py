"""The rules of all waits, and the waits that a simulated swarm cannot show."""

import queue
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from swarmd.cli.commands import rebuild, stats
from swarmd.cli.commands.hosts import remote
from swarmd.client.http import ApiError
from swarmd.client.polling import MAX_OUTAGE_S, poll, retry
from swarmd.client.progress import report_upload
from swarmd.client.ssh import LoginError
from swarmd.console.client import HttpError
from swarmd.errors import PreconditionError, UnavailableError

NO_LEADER = ApiError(500, "nobody leads", "no-leader")


@pytest.fixture(autouse=True)
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    slept: list[float] = []
    clock = SimpleNamespace(sleep=slept.append, perf_counter=lambda: sum(slept))
    monkeypatch.setattr("swarmd.client.polling.time", clock)
    return slept


def answer(*results: object) -> Callable[..., object]:
    """A function that returns or raises these in turn."""
    left = iter(results)

    def ask(*_args: object) -> object:
        if isinstance(result := next(left), BaseException):
            raise result
        return result

    return ask


@pytest.mark.parametrize(
    "error",
    [NO_LEADER, HttpError(503, ""), UnavailableError(), ConnectionResetError(), TimeoutError()],
)
def test_each_outage_gets_the_whole_time(error: Exception, pauses: list[float]) -> None:
    answers = poll(answer(*[error] * 100, 1, *[error] * 100, 2))
    assert (next(answers), next(answers)) == (1, 2)
    assert sum(pauses) > MAX_OUTAGE_S


@pytest.mark.parametrize(
    "error",
    [
        *(ApiError(status, "") for status in (401, 404, 501)),
        ApiError(500, "", "invalid-argument"),
        PreconditionError(),
        BrokenPipeError(),
    ],
)
def test_any_other_error_ends_the_wait_at_once(error: Exception) -> None:
    with pytest.raises(type(error)):
        retry(answer(error, 1))


def test_a_lasting_outage_ends_with_its_cause_and_the_advice(pauses: list[float]) -> None:
    with pytest.raises(UnavailableError, match="nobody leads\nIt goes on"):
        retry(answer(*[NO_LEADER] * 200), advice="It goes on")
    assert sum(pauses) == MAX_OUTAGE_S


def test_a_timeout_during_an_outage_waits_for_one_more_answer() -> None:
    assert list(poll(answer(1, *[NO_LEADER] * 20, 2, 3), timeout_s=1)) == [1, 2]


def test_a_rebuild_outlasts_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    restored = []
    monkeypatch.setattr(rebuild, "show_join_command", lambda *_: "")
    monkeypatch.setattr(rebuild, "restore_lost", lambda _, at, **__: restored.append(at))
    get = answer({"Silent": True}, NO_LEADER, {"Silent": False})
    nodes = answer([{"Status": {"State": "ready"}}])
    client = SimpleNamespace(get=get, list=nodes, fetch_swarm_info=lambda: {"NodeID": "n"})
    rebuild.bring_back_volumes(client, 1, "today")
    assert restored == ["today"]


def test_stats_outlast_the_leader(capsys: pytest.CaptureFixture[str]) -> None:
    usage = {"Nodes": {}, "Missing": []}
    get = answer(usage, NO_LEADER, usage, KeyboardInterrupt())
    with pytest.raises(KeyboardInterrupt):
        stats.show(SimpleNamespace(get=get, list=lambda _: []), is_once=False)
    assert capsys.readouterr().out.count("SERVICE") == 2


def test_a_host_may_be_away_for_its_whole_timeout() -> None:
    remote.wait(answer(*[NO_LEADER] * 200, "it is starting", ""), 300)
    with pytest.raises(UnavailableError, match="after 1 seconds, it is starting"):
        remote.wait(lambda: "it is starting", 1)


def test_a_stalled_upload_reports_what_it_has_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmd.client.progress._INTERVAL_S", 0.001)
    lines = queue.SimpleQueue[str]()
    with report_upload(lines.put, iter([b"abc", b"de"])) as chunks:
        assert (next(chunks), next(chunks)) == (b"abc", b"de")
        line = next(line for line in iter(lines.get, None) if not line.startswith("  0"))
    assert line.startswith("  3B sent")


def test_a_wait_for_a_host_stays_below_the_limit_of_ufw(pauses: list[float]) -> None:
    remote.wait(answer(*[LoginError("refused")] * 3, ""), 300)
    assert sum(pauses) > 30
