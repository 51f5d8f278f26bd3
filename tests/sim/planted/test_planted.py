"""Every planted bug is found, and README.md names them all."""

from functools import partial

import pytest

from tests.house.tree import ROOT
from tests.sim.planted.stories import STORIES, violation_in
from tests.sim.planted.table import BUGS, search, table

pytestmark = pytest.mark.striped


@pytest.mark.parametrize(
    "outcome", [partial(search, name) for name in BUGS], ids=BUGS, indirect=True
)
def test_the_planted_bug_is_found(outcome: tuple[str, str]) -> None:
    finder, _violation = outcome
    assert finder, "no run finds it: look for a seed with `python -m tests.sim.planted NAME`"


@pytest.mark.parametrize(
    "outcome", [partial(violation_in, name) for name in STORIES], ids=STORIES, indirect=True
)
def test_a_story_without_a_bug_ends_well(outcome: str) -> None:
    assert outcome == ""


def test_the_readme_has_the_table_of_planted_bugs() -> None:
    """To renew it: `python -m tests.sim.planted`."""
    assert table() in (ROOT / "tests" / "sim" / "planted" / "README.md").read_text()
