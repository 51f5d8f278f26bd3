"""Runs of pytest that share their files: `pytest -p tools.sharing --share FOLDER tests/real`.

Each run takes the next file that no other has taken; FOLDER holds a note of each.  pytest-xdist does
the same with workers that it kills ten seconds after an interruption: engines take longer to clean up.
"""

from pathlib import Path

import pytest

_TAKEN = pytest.StashKey[dict[Path, bool]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """The folder is the runs' own, and empty at first."""
    parser.addoption(
        "--share", metavar="FOLDER", type=Path, help="directory in which runs claim test files"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> bool | None:
    """True, which is "done", for tests that another run does."""
    folder: Path | None = item.config.getoption("share")
    if folder is None:
        return None
    ours = item.config.stash.setdefault(_TAKEN, {})
    if item.path not in ours:
        name = ".".join(item.path.relative_to(item.config.rootpath).parts)
        ours[item.path] = _take(folder / f"{name}.taken")
    if ours[item.path]:
        return None
    item.session.testscollected -= 1  # the progress is told in parts of these
    return True


def _take(note: Path) -> bool:
    """Whether nobody was faster."""
    try:
        note.touch(exist_ok=False)
    except FileExistsError:
        return False
    return True
