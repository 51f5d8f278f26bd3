"""Every test is run by some command."""

import re

from tests.tiers import ROOT, Tier, get_tier

TEST_FILES = {*ROOT.glob("tests/**/test_*.py"), *ROOT.glob("tests/**/*_test.py")}


def test_every_test_is_in_a_tier():
    files = [str(file.relative_to(ROOT)) for file in TEST_FILES]
    assert [file for file in files if get_tier(file) is None] == [], "see tests/tiers.py"


def test_no_test_is_in_a_file_that_pytest_does_not_collect():
    others = set(ROOT.glob("tests/**/*.py")) - TEST_FILES
    assert [file for file in others if re.search("(?m)^(async )?def test_", file.read_text())] == []


def test_the_makefile_runs_every_tier():
    makefile = (ROOT / "Makefile").read_text()
    assert set(re.findall(r"--tier[ =](\w+)", makefile)) == set(Tier) - {Tier.MACHINE}
    assert "tests/machine" in makefile
