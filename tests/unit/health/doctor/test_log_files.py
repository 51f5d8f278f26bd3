"""The copy of the daemon's log outlasts the daemon, stays small, and holds nothing up."""

import errno
import logging
import threading
from pathlib import Path

import pytest

from swarmd.daemon.logs import keeping
from swarmd.errors import StateError
from swarmd.health.doctor import log_files
from swarmd.health.doctor.log_files import Entry, LogWriter, read
from tests.unit.health.doctor.helpers.log_files import write

log = logging.getLogger("swarmd.test")


def events(folder: Path, **selection: int) -> list[str]:
    return [one.event for one in read(str(folder), **selection)]


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_files, "_CLOSE_TIMEOUT_S", 200)


def test_entries_are_selected_across_runs(tmp_path: Path) -> None:
    write(tmp_path, "a", "b", at=10)
    write(tmp_path, "c", at=30)
    write(tmp_path, "d", at=5)  # the clock was set back
    assert [one.number for one in read(str(tmp_path))] == [1, 2, 3, 4]
    assert events(tmp_path, tail=3) == ["b", "c", "d"]
    assert events(tmp_path, since=20) == ["c", "d"]
    assert events(tmp_path, after=3) == ["d"]
    assert events(tmp_path, after=4) == []
    assert events(tmp_path, after=99) == ["a", "b", "c", "d"]  # of a log that was deleted


def test_the_files_stay_small_and_roots_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_files, "FILE_BYTES", 1000)
    for count in range(50):
        write(tmp_path, str(count))
    files = [one.stat() for one in (tmp_path / "log").iterdir()]
    assert [(one.st_size <= 1000, one.st_mode & 0o777) for one in files] == [(True, 0o600)] * 2
    kept = events(tmp_path)
    assert len(kept) > 8
    assert kept == [str(count) for count in range(50 - len(kept), 50)]


def test_half_a_line_from_a_power_cut_costs_no_other(tmp_path: Path) -> None:
    write(tmp_path, "before")
    with (tmp_path / "log" / "swarmd.jsonl").open("ab") as file:
        file.write(b'{"Number":2,"Ti\0\0\xff')
    write(tmp_path, "after")
    assert events(tmp_path) == ["before", "after"]


def test_a_disk_that_hangs_costs_entries_and_neither_time_nor_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_files, "FILE_BYTES", 1000)
    answers = threading.Event()
    batches = []
    monkeypatch.setattr(
        LogWriter, "_append", lambda _, data: answers.wait() and batches.append(data)
    )
    writer = LogWriter(str(tmp_path))
    for _ in range(500):
        writer.add(Entry(time_nano=1, level="info", event="x"))
    answers.set()
    writer.close()
    assert 0 < sum(map(len, batches)) <= 2000


def test_a_full_disk_gets_the_older_file_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    write(tmp_path, "old")
    (tmp_path / "log" / "swarmd.jsonl").rename(tmp_path / "log" / "swarmd.1.jsonl")
    write(tmp_path, "new")
    monkeypatch.setattr(LogWriter, "_append", refuse)
    write(tmp_path, "lost")
    assert events(tmp_path) == ["new"]


def test_the_log_says_why_each_run_ended(tmp_path: Path) -> None:
    for error in (StateError("the port is taken"), KeyError("bug")):
        with pytest.raises(type(error)), keeping(str(tmp_path)):
            raise error
    first, refused, second, crashed = read(str(tmp_path))
    assert first.event == second.event == "swarmd starts"
    assert (refused.fields, refused.traceback) == ({"reason": "the port is taken"}, "")
    assert crashed.traceback.endswith("KeyError: 'bug'")


def test_any_text_is_kept_and_only_swarmds_constants_count_as_fixed(tmp_path: Path) -> None:
    with keeping(str(tmp_path)):
        log.warning("failed", extra={"reason": "\udcff" + "x" * 100_000})
        log.warning("of %s", "data")
        logging.getLogger("asyncio").warning("of data")
    log.warning("too late")
    _, long, *others = read(str(tmp_path))
    assert long.is_fixed
    assert long.fields["reason"].startswith(r"\udcffx")
    assert len(long.fields["reason"]) < 2100
    assert [(one.event, one.is_fixed) for one in others] == [("of data", False)] * 2
