"""Every test is run by some command, and the quick tier stays quick."""

import re

from tools import tiers
from tools.tiers import ROOT, Tier

#: The sum of its recorded durations.  Two tests run at once.
QUICK_BUDGET_S = 400


def test_every_test_is_in_a_tier():
    files = tiers.list_test_files()
    assert [file for file in files if tiers.get_tier(file) is None] == [], "see tools/tiers.py"


def test_no_test_is_in_a_file_that_pytest_does_not_collect():
    collected = {ROOT / file for file in tiers.list_test_files()}
    others = set(ROOT.glob("tests/**/*.py")) - collected
    assert [file for file in others if re.search("(?m)^(async )?def test_", file.read_text())] == []


def test_the_quick_tier_is_within_its_budget():
    seconds = sum(tiers.load_durations()[Tier.QUICK].values())
    assert 0 < seconds <= QUICK_BUDGET_S, "mark its longest tests as slow, and record it again"
