"""Runs of pytest that share their files: `pytest -p tools.sharing --share FOLDER tests/real`.

Each run takes the next file that no other has taken.  pytest-xdist does the same with workers that
it kills ten seconds after an interruption: engines take longer to clean up.

    in FOLDER           says
    FILE.taken          that a run has this file; it lists the results of its tests
    NAME.part           which tests a run has collected, which files it took, and whether it ended
    fingerprints.json   that files which have passed before do not run again (`tools/memory.py`)
    stop                that no further test may begin
"""

import json
import os
import time
from collections import defaultdict
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import NamedTuple

import pytest

from tools import memory
from tools.memory import Memory, Result

FINGERPRINTS = "fingerprints.json"
STOP = "stop"


class Part(NamedTuple):
    """What one run of pytest has noted of itself."""

    collected: list[str]
    #: the files whose tests it has begun
    files: list[str]
    has_ended: bool


def pytest_addoption(parser: pytest.Parser) -> None:
    """The folder is the runs' own, and holds no result at first."""
    parser.addoption(
        "--share", metavar="FOLDER", type=Path, help="directory in which runs claim test files"
    )
    parser.addoption("--part", metavar="NAME", default=os.getpid(), help="this run's name there")


def pytest_configure(config: pytest.Config) -> None:
    """Without a folder, nothing is shared."""
    if folder := config.getoption("share"):
        config.pluginmanager.register(_Sharing(config, folder.absolute()))


class _Sharing:
    """The hooks of one run."""

    def __init__(self, config: pytest.Config, folder: Path) -> None:
        self._config = config
        self._folder = folder
        self._parent = os.getppid()
        #: the selected tests of each file
        self._tests: dict[str, list[str]] = defaultdict(list)
        #: whether this run does a file, once it has come to it
        self._is_ours: dict[str, bool] = {}
        self._passed: dict[str, list[Result]] = defaultdict(list)
        self._started_at = 0.0
        self._has_failed = False
        fingerprints = {}
        if (folder / FINGERPRINTS).exists():
            fingerprints = json.loads((folder / FINGERPRINTS).read_text())
        self._memory = Memory(config.rootpath / memory.FOLDER, fingerprints)
        folder.mkdir(exist_ok=True)
        self._write_part(has_ended=False)

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """A run that starts late does not import what the others have taken."""
        if not collection_path.is_relative_to(self._config.rootpath):
            return None
        return self._locate_note(self._name(collection_path)).exists() or None

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Note the tests, so that those which never report are missed."""
        for item in session.items:
            self._tests[self._name(item.path)].append(item.nodeid)
        self._write_part(has_ended=False)

    @pytest.hookimpl(wrapper=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None, None, None]:
        """It is no error if the others have taken everything, or a shard has nothing here.

        A fixture of the session may fail in its teardown, and any of this run's files may have used it.
        """
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK
        try:
            yield
        except Exception:
            self._forget_own_files()
            raise

    def _forget_own_files(self) -> None:
        for file, is_ours in self._is_ours.items():
            if is_ours:
                self._memory.forget(file)

    def pytest_unconfigure(self) -> None:
        """The session's fixtures are gone by now."""
        self._write_part(has_ended=True)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> bool | None:
        """Return True, which is "done", for tests that another run does or that have passed."""
        if self._is_stopped():
            raise pytest.Session.Interrupted("the suite was stopped")
        file = self._name(item.path)
        if file not in self._is_ours:
            self._is_ours[file] = self._take(file) and not self._recall(file)
            if self._is_ours[file]:
                self._memory.drop(file, self._tests[file])
                self._write_part(has_ended=False)
                # The last test has kept its folder set up for the next file, which may not be this.
                item.session._setupstate.teardown_exact(item)  # noqa: SLF001
        if not self._is_ours[file]:
            item.session.testscollected -= 1  # the progress is told in parts of these
            return True
        self._started_at = _read_clock()
        self._has_failed = False
        # This result stands if the test ends the process, or replaces it by another program.
        self._write_results(file, [self._build_result(item, has_failed=True)])
        return None

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Note the test's result after its teardown, and after all other plugins have judged it."""
        report = yield
        if report.failed:
            self._has_failed = True
            self._print_failure(report)
        if report.when == "teardown":
            self._finish_test(item)
            # The teardown of the very last test includes that of the session.
            if report.failed and item is item.session.items[-1]:
                self._forget_own_files()
        return report

    def _finish_test(self, item: pytest.Item) -> None:
        file = self._name(item.path)
        result = self._build_result(item, has_failed=self._has_failed)
        self._write_results(file, [result])
        # A test that has swallowed an interruption may have passed for the wrong reason.
        if not result.has_failed and not self._is_stopped():
            self._passed[file].append(result)
            if len(self._passed[file]) == len(self._tests[file]):
                self._memory.keep(file, self._passed[file])

    def _is_stopped(self) -> bool:
        """SIGINT alone is not enough: a command that runs inside a test takes it for its user's."""
        return (self._folder / STOP).exists() or os.getppid() != self._parent

    def _take(self, file: str) -> bool:
        """Whether nobody was faster."""
        try:
            self._locate_note(file).touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    def _recall(self, file: str) -> bool:
        """Whether its tests have passed before.  If so, those results are noted."""
        results = self._memory.recall(file, self._tests[file])
        if results is None:
            return False
        self._write_results(file, results)
        return True

    def _build_result(self, item: pytest.Item, *, has_failed: bool) -> Result:
        tier = str(dict(item.user_properties).get("tier", ""))
        return Result(_read_clock() - self._started_at, item.nodeid, tier, has_failed)

    def _write_results(self, file: str, results: Iterable[Result]) -> None:
        with self._locate_note(file).open("a") as note:
            note.write("".join(f"{json.dumps(result)}\n" for result in results))

    def _write_part(self, *, has_ended: bool) -> None:
        collected = [test for tests in self._tests.values() for test in tests]
        files = [file for file, is_ours in self._is_ours.items() if is_ours]
        draft = self._folder / f"{self._config.option.part}.tmp"
        draft.write_text(json.dumps(Part(collected, files, has_ended)))
        draft.replace(draft.with_suffix(".part"))

    def _print_failure(self, report: pytest.TestReport) -> None:
        """The full report may come an hour later, and an interrupted run can lose it."""
        terminal = self._config.get_terminal_writer()
        terminal.line(f"\nFAILED {report.nodeid}")
        for line in report.longreprtext.splitlines():
            if line.startswith(("> ", "E ")):
                terminal.line(line)
        terminal.flush()

    def _name(self, path: Path) -> str:
        return str(path.relative_to(self._config.rootpath))

    def _locate_note(self, file: str) -> Path:
        return self._folder / f"{file.replace('/', '.')}.taken"


def read_results(folder: Path) -> list[Result]:
    """Return the last result of each test, in all runs that shared the folder."""
    lines = (line for note in folder.glob("*.taken") for line in note.read_text().splitlines())
    results = (Result(*json.loads(line)) for line in lines)
    return list({result.test: result for result in results}.values())


def read_parts(folder: Path) -> dict[str, Part]:
    """Return the note of each run that shared the folder, by its name."""
    return {note.stem: Part(*json.loads(note.read_text())) for note in folder.glob("*.part")}


def slowest(folder: Path, count: int) -> list[tuple[float, str]]:
    """Seconds and names of the tests that took longest, in all runs that shared the folder."""
    results = sorted((one for one in read_results(folder) if not one.is_remembered), reverse=True)
    return [(result.seconds, result.test) for result in results[:count]]


def _read_clock() -> float:
    """Read a clock that stands still while pytest waits for a processor, if the kernel says so."""
    try:
        waited_ns = int(Path("/proc/self/schedstat").read_text().split()[1])
    except FileNotFoundError:
        waited_ns = 0
    return time.perf_counter() - waited_ns / 1e9
