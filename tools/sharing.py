"""Runs of pytest that share their files: `pytest -p tools.sharing --share FOLDER tests/real`.

Each run takes the next file that no other has taken; FOLDER holds a note of each, with the times of
its tests.  pytest-xdist does the same with workers that it kills ten seconds after an interruption:
engines take longer to clean up.
"""

import json
import time
from collections.abc import Generator
from pathlib import Path
from typing import NamedTuple

import pytest

_TAKEN = pytest.StashKey[dict[Path, bool]]()
_STARTED_AT = pytest.StashKey[float]()
_HAS_FAILED = pytest.StashKey[bool]()


class Result(NamedTuple):
    """One test's outcome, and its time with setup and teardown."""

    seconds: float
    test: str
    #: its user property of that name
    tier: str
    has_failed: bool


def pytest_addoption(parser: pytest.Parser) -> None:
    """The folder is the runs' own, and empty at first."""
    parser.addoption(
        "--share", metavar="FOLDER", type=Path, help="directory in which runs claim test files"
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """A run that starts late does not import what the others have taken."""
    if config.getoption("share") is None or not collection_path.is_relative_to(config.rootpath):
        return None
    return _note(config, collection_path).exists() or None


def pytest_sessionfinish(session: pytest.Session) -> None:
    """It is no error if the others have taken everything, or a shard has nothing in this folder."""
    if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.option.share:
        session.exitstatus = pytest.ExitCode.OK


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> bool | None:
    """True, which is "done", for tests that another run does."""
    if item.config.getoption("share") is None:
        return None
    ours = item.config.stash.setdefault(_TAKEN, {})
    if item.path not in ours:
        ours[item.path] = _take(_note(item.config, item.path))
        # The last test has kept its folder set up for the next file, which another run may have.
        item.session._setupstate.teardown_exact(item)  # noqa: SLF001
    if ours[item.path]:
        item.stash[_STARTED_AT] = _read_clock()
        # This result stands if the test ends the process, or replaces it by another program.
        _write_result(item, has_failed=True)
        return None
    item.session.testscollected -= 1  # the progress is told in parts of these
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Note the test's result after its teardown."""
    report = yield
    has_failed = item.stash[_HAS_FAILED] = report.failed or item.stash.get(_HAS_FAILED, False)
    if report.failed and item.config.getoption("share"):
        _print_failure(item.config, report)
    if report.when == "teardown" and item.config.getoption("share"):
        _write_result(item, has_failed=has_failed)
    return report


def _write_result(item: pytest.Item, *, has_failed: bool) -> None:
    tier = str(dict(item.user_properties).get("tier", ""))
    result = Result(_read_clock() - item.stash[_STARTED_AT], item.nodeid, tier, has_failed)
    with _note(item.config, item.path).open("a") as note:
        print(json.dumps(result), file=note)


def _print_failure(config: pytest.Config, report: pytest.TestReport) -> None:
    """The full report may come an hour later, and an interrupted run can lose it."""
    terminal = config.get_terminal_writer()
    terminal.line(f"\nFAILED {report.nodeid}")
    for line in report.longreprtext.splitlines():
        if line.startswith(("> ", "E ")):
            terminal.line(line)
    terminal.flush()


def read_results(folder: Path) -> list[Result]:
    """Return the last result of each test, in all runs that shared the folder."""
    lines = (line for note in folder.glob("*.taken") for line in note.read_text().splitlines())
    results = (Result(*json.loads(line)) for line in lines)
    return list({result.test: result for result in results}.values())


def slowest(folder: Path, count: int) -> list[tuple[float, str]]:
    """Seconds and names of the tests that took longest, in all runs that shared the folder."""
    results = sorted(read_results(folder), reverse=True)
    return [(result.seconds, result.test) for result in results[:count]]


def _read_clock() -> float:
    """Read a clock that stands still while pytest waits for a processor, if the kernel says so."""
    try:
        waited_ns = int(Path("/proc/self/schedstat").read_text().split()[1])
    except FileNotFoundError:
        waited_ns = 0
    return time.perf_counter() - waited_ns / 1e9


def _note(config: pytest.Config, file: Path) -> Path:
    name = ".".join((*file.relative_to(config.rootpath).parts, "taken"))
    return Path(config.getoption("share"), name)


def _take(note: Path) -> bool:
    """Whether nobody was faster."""
    note.parent.mkdir(exist_ok=True)
    try:
        note.touch(exist_ok=False)
    except FileExistsError:
        return False
    return True
