"""Tiers and shards: their rules, and what pytest selects by them."""

import shutil
import subprocess
import sys

import pytest

from tools.tiers import (
    ROOT,
    SHARDS,
    Tier,
    assign_shards,
    assign_stripe,
    choose_shard,
    get_tier,
    list_booting_files,
    merge_durations,
)

PLAIN = "def test_plain(): ...\n"
FILES = {
    "unit/test_a.py": PLAIN + "@pytest.mark.slow\ndef test_slow(): ...",
    "real/test_b.py": PLAIN + "@pytest.mark.smoke\ndef test_smoke(): ...",
    "sim/test_c.py": "@pytest.mark.striped\n@pytest.mark.parametrize('n', range(30))\n"
    "def test_seed(n): ...",
    "conftest.py": "pytest_plugins = ['tests.selection']",
}


@pytest.mark.parametrize(
    ("file", "marks", "tier"),
    [
        ("tests/unit/api/test_a.py", ["parametrize"], Tier.QUICK),
        ("tests/unit/api/test_a.py", ["slow"], Tier.SLOW),
        ("tests/real/test_a.py", ["real"], Tier.SLOW),
        ("tests/real/test_a.py", ["upgrade"], Tier.UPGRADE),
        ("tests/new/test_a.py", ["slow"], None),
        ("tests/test_a.py", [], None),
    ],
)
def test_a_mark_overrides_the_tier_of_a_known_folder(file, marks, tier):
    assert get_tier(file, marks) is tier


def test_a_file_loses_its_duration_only_in_a_measured_tier_that_it_has_left():
    recorded = {"quick": {"moved": 1, "other": 2, "gone": 3}, "smoke": {"moved": 4}}
    measured = {"quick": {"new": 5}, "slow": {"moved": 6}}
    assert merge_durations(recorded, measured, ["moved", "other", "new"]) == {
        "quick": {"other": 2, "new": 5},
        "smoke": {"moved": 4},
        "slow": {"moved": 6},
    }


def test_shards_are_balanced_by_duration_whatever_the_order_of_the_files():
    short = {f"tests/real/test_{number}.py": 50 for number in range(2 * len(SHARDS) - 2)}
    seconds = {**short, "tests/real/test_long.py": 100}
    shards = assign_shards(seconds, {"slow": seconds})
    assert shards == assign_shards(reversed(seconds), {"slow": seconds})
    for shard in SHARDS:
        assert sum(seconds[file] for file in seconds if shards[file] == shard) == 100


def test_a_shard_with_a_long_file_that_boots_hosts_gets_nothing_else():
    booting = list_booting_files()[0]
    seconds = {f"tests/real/test_{number}.py": 500 for number in range(len(SHARDS))}
    seconds |= {f"tests/unit/test_{number}.py": 100 for number in range(len(SHARDS))}
    seconds[booting] = 500
    shards = assign_shards(seconds, {"slow": seconds})
    assert [file for file in shards if shards[file] == shards[booting]] == [booting]


def test_short_lists_of_striped_cases_reach_all_shards():
    files = [f"tests/sim/test_{number}.py" for number in range(len(SHARDS))]
    assert {assign_stripe(file, case) for file in files for case in range(10)} == set(SHARDS)


def test_only_the_source_and_the_tests_choose_the_shard(tmp_path):
    def vary(name):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        for number in range(20 * len(SHARDS)):
            (tmp_path / name).write_text(str(number))
            yield choose_shard(tmp_path)

    assert set(vary("swarmd/a.py")) == set(vary("tests/test_a.py")) == set(SHARDS)
    assert len(set(vary("docs/a.md"))) == 1


@pytest.mark.slow
def test_the_tiers_and_shards_together_select_each_test_once(tmp_path):
    files = {f"tests/{name}": f"import pytest\n{source}" for name, source in FILES.items()}
    files |= {"pytest.ini": "", "tests/durations.json": "{}"}
    for name, text in {**files, "tests/__init__.py": "", "tools/__init__.py": ""}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    for name in ("tests/selection.py", "tools/tiers.py", "tools/imports.py"):
        shutil.copy(ROOT / name, tmp_path / name)

    def collect(*args):
        command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "--co", "-q", *args]
        output = subprocess.check_output(command, cwd=tmp_path, text=True)
        return [line for line in output.splitlines() if "::" in line]

    quick = collect()
    smoke = collect("--tier=smoke")
    assert quick == ["tests/unit/test_a.py::test_plain"]
    assert smoke == ["tests/real/test_b.py::test_smoke"]
    slow = [test for shard in SHARDS for test in collect("--tier=slow", f"--shard={shard}")]
    assert sorted(quick + smoke + slow) == sorted(collect("tests"))
    assert collect("--area=real") == ["tests/real/test_b.py::test_plain", *smoke]
