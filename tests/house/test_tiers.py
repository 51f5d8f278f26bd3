"""Every test is run by some command, and each command stays within its time."""

import re

import pytest

from tools import tiers
from tools.tiers import ROOT, SHARDS, Tier

#: Sums of recorded seconds.  Two to four tests run at once, so the commands take less.
BUDGETS_S = {Tier.QUICK: 330, Tier.SMOKE: 600, Tier.UPGRADE: 600, Tier.DATA: 750}
SHARD_BUDGET_S = 3600
CI_BUDGET_S = 35 * 60
#: CI first installs its tools.  Then it runs two to four tests at once, on two processors.
CI_SETUP_S, CI_PARALLELISM = 300, 2.5
RECORD = "record the durations with `make test-all RECORD=1`"


def test_every_test_is_in_a_tier():
    files = tiers.list_test_files()
    assert [file for file in files if tiers.get_tier(file) is None] == [], "see tools/tiers.py"


def test_no_test_is_in_a_file_that_pytest_does_not_collect():
    collected = {ROOT / file for file in tiers.list_test_files()}
    others = set(ROOT.glob("tests/**/*.py")) - collected
    assert [file for file in others if re.search("(?m)^(async )?def test_", file.read_text())] == []


def test_nearly_all_files_have_a_recorded_duration():
    files = set(tiers.list_test_files())
    assert len(files.difference(*tiers.load_durations().values())) <= len(files) / 10, RECORD


@pytest.mark.parametrize("tier", BUDGETS_S)
def test_a_tier_is_within_its_budget(tier):
    seconds = sum(tiers.load_durations()[tier].values())
    assert 0 < seconds <= BUDGETS_S[tier], f"mark its longest tests as slow, and {RECORD}"


def sum_shards():
    durations = tiers.load_durations()
    loads = dict.fromkeys(SHARDS, sum(durations[tiers.STRIPED].values()) / len(SHARDS))
    for file, shard in tiers.assign_shards(tiers.list_test_files(), durations).items():
        loads[shard] += durations[Tier.SLOW].get(file, 0)
    return loads


def test_the_shards_are_balanced_and_within_their_budget():
    loads = sum_shards()
    assert max(loads.values()) <= SHARD_BUDGET_S, "add a shard in tools/tiers.py"
    assert max(loads.values()) <= 1.2 * min(loads.values()), "split the longest file"


def test_ci_is_within_its_budget_with_any_shard():
    durations = tiers.load_durations()
    whole = durations.keys() - {Tier.SLOW, Tier.MACHINE, tiers.STRIPED}
    seconds = sum(sum(durations[tier].values()) for tier in whole) + max(sum_shards().values())
    assert CI_SETUP_S + seconds / CI_PARALLELISM < CI_BUDGET_S, "add a shard in tools/tiers.py"


def test_ci_always_runs_the_unit_tests_of_volumes_mirrors_and_failovers():
    assert "make test-all SHARD=" in (ROOT / ".ci/run").read_text()
    assert Tier.DATA in tiers.SHARD_TIERS
    topic = re.compile(r"--mirror\b|swarmd\.mirror\b|failover-max-loss")
    in_shards = [
        file
        for file in tiers.list_test_files()
        if file.startswith("tests/unit/") and tiers.get_tier(file, ["slow"]) is not Tier.DATA
        for source in [(ROOT / file).read_text()]
        if file.startswith("tests/unit/volumes/") or topic.search(source)
        if "mark.slow" in source and "mark.data" not in source
    ]
    assert in_shards == [], "use the mark `data` in place of `slow`"
