"""Tiers, shards and workers: their rules, and what pytest selects by them."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.tiers import ROOT, SHARDS, Tier, assign_shards, choose_shard, get_tier

PLAIN = "def test_plain(): ...\n"
FILES = {
    "unit/test_a.py": PLAIN + "@pytest.mark.slow\ndef test_slow(): ...",
    "real/test_b.py": PLAIN + "@pytest.mark.smoke\ndef test_smoke(): ...",
    "sim/test_c.py": "@pytest.mark.parametrize('n', range(30))\ndef test_seed(n): ...",
}
NOTES_ITS_LAB = """
@pytest.mark.parametrize('n', range(4))
def test_it(n, request):
    with open('labs', 'a') as notes:
        print(request.path.stem, os.environ['SWARMD_TEST_LAB'], file=notes)
"""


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


def test_shards_take_files_and_the_simulators_cases_in_turn():
    files = [f"tests/real/test_{number}.py" for number in SHARDS]
    seeds = [f"tests/sim/test_seeds.py::test_it[{number}]" for number in SHARDS]
    shards = assign_shards([*seeds, *(f"{file}::test_{name}" for file in files for name in "ab")])
    assert {shards[file] for file in files} == {shards[seed] for seed in seeds} == set(SHARDS)


def test_only_the_source_and_the_tests_choose_the_shard(tmp_path):
    def vary(name):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        for number in range(20 * len(SHARDS)):
            (tmp_path / name).write_text(str(number))
            yield choose_shard(tmp_path)

    assert set(vary("swarmd/a.py")) == set(vary("tests/test_a.py")) == set(SHARDS)
    assert len(set(vary("docs/a.md"))) == 1


def make_project(root, files, plugin):
    files = {f"tests/{name}": f"import os, pytest\n{source}" for name, source in files.items()}
    files |= {"pytest.ini": "", "tests/__init__.py": ""}
    files["tests/conftest.py"] = f"pytest_plugins = ['tests.{plugin}']"
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name in (f"tests/{plugin}.py", "tests/tiers.py"):
        shutil.copy(ROOT / name, root / name)


def run_pytest(root, *args):
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-q", *args]
    environ = os.environ | {"SWARMD_TEST_LAB": "lab"}
    return subprocess.check_output(command, cwd=root, env=environ, text=True)


@pytest.mark.slow
def test_the_tiers_and_shards_together_select_each_test_once(tmp_path):
    make_project(tmp_path, FILES, "selection")

    def collect(*args):
        return [line for line in run_pytest(tmp_path, "--co", *args).splitlines() if "::" in line]

    quick = collect()
    smoke = collect("--tier=smoke")
    assert quick == ["tests/unit/test_a.py::test_plain"]
    assert smoke == ["tests/real/test_b.py::test_smoke"]
    slow = [test for shard in SHARDS for test in collect("--tier=slow", f"--shard={shard}")]
    assert sorted(quick + smoke + slow) == sorted(collect("tests"))
    assert collect("--area=real") == ["tests/real/test_b.py::test_plain", *smoke]


@pytest.mark.slow
def test_each_worker_has_its_own_lab_and_one_of_them_runs_all_installations(tmp_path):
    names = ("real/api/test_a.py", "real/install/test_b.py", "real/install/test_c.py")
    make_project(tmp_path, dict.fromkeys(names, NOTES_ITS_LAB), "workers")
    run_pytest(tmp_path, "-p", "xdist", "-n2", "tests")
    labs = dict(map(str.split, notes := set((tmp_path / "labs").read_text().splitlines())))
    assert len(notes) == len(names)
    assert labs["test_b"] == labs["test_c"]
    assert set(labs.values()) == {"alab", "blab"}
