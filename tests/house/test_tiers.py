"""Every test is run by some command."""

import re

from tools import tiers
from tools.tiers import ROOT, Tier


def test_every_test_is_in_a_tier():
    files = tiers.list_test_files()
    assert [file for file in files if tiers.get_tier(file) is None] == [], "see tools/tiers.py"


def test_no_test_is_in_a_file_that_pytest_does_not_collect():
    collected = {ROOT / file for file in tiers.list_test_files()}
    others = set(ROOT.glob("tests/**/*.py")) - collected
    assert [file for file in others if re.search("(?m)^(async )?def test_", file.read_text())] == []


def test_ci_runs_every_tier_but_that_of_the_machine():
    script = (ROOT / ".ci/run").read_text()
    assert " quick-tests" in script
    assert "make test-all SHARD=" in script
    assert {Tier.QUICK, *tiers.SHARD_TIERS, Tier.MACHINE} == set(Tier)
