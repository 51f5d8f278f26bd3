"""Every planted bug is found, and README.md names them all."""

import pytest

from tests.house.tree import ROOT
from tests.sim.planted.stories import STORIES, violation_in
from tests.sim.planted.table import BUGS, search, table


@pytest.mark.parametrize("name", BUGS)
def test_the_planted_bug_is_found(name: str) -> None:
    finder, _violation = search(name)
    assert finder, "no run finds it: look for a seed with `python -m tests.sim.planted NAME`"


@pytest.mark.parametrize("name", STORIES)
def test_a_story_without_a_bug_ends_well(name: str) -> None:
    assert violation_in(name) == ""


def test_the_readme_has_the_table_of_planted_bugs() -> None:
    """To renew it: `python -m tests.sim.planted`."""
    assert table() in (ROOT / "tests" / "sim" / "planted" / "README.md").read_text()
