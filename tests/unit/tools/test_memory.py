"""Which change makes which test files run again."""

import subprocess

import pytest

from tools import memory
from tools.memory import Memory, Result, take_fingerprints

PLAIN = "tests/unit/test_plain.py"
READER = "tests/real/test_reader.py"
HOUSE = "tests/house/test_rules.py"
ALL = {PLAIN, READER, HOUSE}
FILES = {
    PLAIN: '"""See docs/page.md."""',
    READER: "from tests import guide",
    HOUSE: "",
    "tests/guide.py": 'PAGE = "docs/page.md"',
    "tests/durations.json": "{}",
    "docs/page.md": "",
    "benchmarks/README.md": "",
    "swarmd/main.py": "",
    ".gitignore": "__pycache__\n.engine\n",
}


def write(root, name, text):
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    with (root / name).open("a") as file:
        file.write(text)


@pytest.fixture
def root(tmp_path):
    for name, text in {**FILES, "README.md": ""}.items():
        write(tmp_path, name, text)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    subprocess.run(["git", "add", "."], cwd=tmp_path, check=True)
    return tmp_path


def find_changed(root, before):
    after = take_fingerprints(root)
    return {file for file in before if before[file] != after[file]}


@pytest.mark.parametrize(
    ("name", "changed"),
    [
        (PLAIN, {PLAIN, HOUSE}),
        ("tests/unit/test_new.py", {HOUSE}),
        ("tests/durations.json", {HOUSE}),
        ("docs/page.md", {READER, HOUSE}),
        ("README.md", {READER, HOUSE}),
        ("benchmarks/README.md", {HOUSE}),
        ("tests/guide.py", ALL),
        ("swarmd/main.py", ALL),
        ("swarmd/new.py", ALL),
        (".engine/bin/dockerd", ALL),
        ("swarmd/__pycache__/main.pyc", set()),
        ("nohup.out", set()),
    ],
)
def test_a_changed_file(root, name, changed):
    before = take_fingerprints(root)
    write(root, name, "\n")
    assert find_changed(root, before) == changed


def test_a_removed_file_is_a_change(root):
    before = take_fingerprints(root)
    (root / "swarmd/main.py").unlink()
    assert find_changed(root, before) == ALL


@pytest.mark.parametrize(
    ("name", "changed"),
    [
        ("SWARMD_TEST_STORE", ALL),
        ("SWARMD_TEST_SEEDS", ALL),
        ("PYTEST_ADDOPTS", ALL),
        ("SWARMD_TEST_LAB", set()),
        ("SWARMD_TEST_WAIT_FACTOR", set()),
    ],
)
def test_a_changed_variable(root, monkeypatch, name, changed):
    before = take_fingerprints(root)
    monkeypatch.setenv(name, "changed")
    assert find_changed(root, before) == changed


@pytest.fixture
def passed(tmp_path):
    made = Memory(tmp_path, {"file": "fingerprint"})
    made.keep("file", [Result(1.5, test, "slow", has_failed=False) for test in "ab"])
    return made


def test_a_file_is_remembered_only_if_all_of_its_selected_tests_are(passed):
    assert passed.recall("file", ["a"]) == [Result(1.5, "a", "slow", False, is_remembered=True)]
    assert passed.recall("file", ["a", "c"]) is None


def test_a_test_that_runs_again_loses_its_old_pass(passed):
    passed.drop("file", ["a", "c"])
    assert passed.recall("file", ["a"]) is None
    assert passed.recall("file", ["b"])


def test_another_python_remembers_nothing_of_this_one(passed, monkeypatch):
    monkeypatch.setattr(memory, "_fingerprint_python", lambda: "another")
    assert passed.recall("file", ["a"]) is None
