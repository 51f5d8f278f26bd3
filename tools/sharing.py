"""Runs of pytest that share their files: `pytest -p tools.sharing --share FOLDER tests/real`.

Each run takes the next file that no other has taken; FOLDER holds a note of each, with the times of
its tests.  pytest-xdist does the same with workers that it kills ten seconds after an interruption:
engines take longer to clean up.
"""

from collections import defaultdict
from collections.abc import Generator
from pathlib import Path

import pytest

_TAKEN = pytest.StashKey[dict[Path, bool]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """The folder is the runs' own, and empty at first."""
    parser.addoption(
        "--share", metavar="FOLDER", type=Path, help="directory in which runs claim test files"
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """A run that starts late does not import what the others have taken."""
    if config.getoption("share") is None or not collection_path.is_relative_to(config.rootpath):
        return None
    if not _note(config, collection_path).exists():
        return None
    config.stash.setdefault(_TAKEN, {})[collection_path] = False
    return True


def pytest_sessionfinish(session: pytest.Session) -> None:
    """It is no error if the others have taken everything."""
    if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and _TAKEN in session.config.stash:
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
        return None
    item.session.testscollected -= 1  # the progress is told in parts of these
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Notes how long the test's setup, call or teardown took."""
    report = yield
    if item.config.getoption("share"):
        with _note(item.config, item.path).open("a") as note:
            note.write(f"{report.duration} {item.nodeid}\n")
    return report


def slowest(folder: Path, count: int) -> list[tuple[float, str]]:
    """Seconds and names of the tests that took longest, in all runs that shared the folder."""
    took: defaultdict[str, float] = defaultdict(float)
    for note in folder.glob("*.taken"):
        for line in note.read_text().splitlines():
            seconds, _, name = line.partition(" ")
            took[name] += float(seconds)
    return sorted(((seconds, name) for name, seconds in took.items()), reverse=True)[:count]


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
