"""The suite in a small project: what counts as a failure, what it remembers, and what runs alone."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.real.polling import attempts
from tools import suite
from tools.memory import Result
from tools.tiers import COMPUTING_FOLDERS, ENGINE_FOLDERS, QUICK_FOLDERS, ROOT

pytestmark = pytest.mark.slow

#: Each test notes when it begins and ends.
CONFTEST = """
import pytest

def pytest_addoption(parser):
    parser.addoption("--tier")
    parser.addoption("--area")

@pytest.fixture(autouse=True)
def noted(request):
    def note(event):
        with open("log", "a") as log:
            print(event, request.node.name, file=log)
    note("begin")
    yield
    note("end")
"""
#: Takes an interruption for its own, as a command does that runs inside a test.
SWALLOWING = """
import os, signal, time
def test_swallows():
    if os.path.exists("pipe"):
        try:
            with open("pipe", "w") as pipe:
                pipe.write(str(os.getpid()))
            time.sleep(60)
        except KeyboardInterrupt:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            while os.path.exists("pipe"):
                time.sleep(0.01)
"""


class Project:
    """A checkout that has only the tests that are written into it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for folder in (*COMPUTING_FOLDERS, *ENGINE_FOLDERS, *QUICK_FOLDERS):
            (root / folder).mkdir(parents=True)
        self.write("pytest.ini", "[pytest]\n")
        self.write("conftest.py", CONFTEST)
        self.write("tests/unit/data", "")
        subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)
        subprocess.run(["git", "add", "."], cwd=root, check=True)
        self.write(".git/info/exclude", "__pycache__\n")

    def write(self, name, text):
        (self.root / name).write_text(text)

    def start(self, *args):
        self.write("log", "")
        variables = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        return subprocess.Popen(
            [sys.executable, "-m", "tools.suite", "--remember", *(args or ["--quick"])],
            cwd=self.root,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            text=True,
        )

    def finish(self, process):
        """Return the last line, which must agree with the exit status."""
        self.output = process.communicate()[0]
        last = self.output.splitlines()[-1].removeprefix("suite: ")
        assert process.returncode == (0 if ", 0 failed" in last else 1), self.output
        return last

    def run(self, *args):
        return self.finish(self.start(*args))

    def read_log(self):
        return (self.root / "log").read_text().splitlines()

    def list_begun(self):
        return sorted(line.split("_")[1] for line in self.read_log() if line.startswith("begin"))


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def remembering(count):
    return f" ({count} of the passed are remembered from earlier runs)"


def test_a_failed_file_runs_again_and_a_mended_one_runs_alone(project):
    project.write("tests/unit/test_good.py", "def test_a(): ...\ndef test_b(): ...")
    project.write("tests/unit/test_bad.py", "def test_c(): ...\ndef test_d(): 1 / 0")
    assert project.run() == "3 passed, 1 failed"
    assert project.list_begun() == ["a", "b", "c", "d"]
    assert project.run() == "3 passed, 1 failed" + remembering(2)
    assert project.list_begun() == ["c", "d"]
    project.write("tests/unit/test_bad.py", "def test_c(): ...\ndef test_d(): ...")
    assert project.run() == "4 passed, 0 failed" + remembering(2)
    assert project.list_begun() == ["c", "d"]
    assert project.run() == "4 passed, 0 failed" + remembering(4)
    assert project.list_begun() == []
    assert project.run("--quick", "--fresh") == "4 passed, 0 failed"
    project.write("tests/unit/helper.py", "")
    assert project.run() == "4 passed, 0 failed"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_stopped_run_ends_even_if_a_test_swallows_the_signal_and_is_continued(project, number):
    tests = SWALLOWING + "def test_later(): ..."
    project.write("tests/compat/test_1.py", "def test_first(): ...")
    project.write("tests/compat/test_2.py", tests)
    os.mkfifo(project.root / "pipe")
    process = project.start("--tier=slow")
    part = psutil.Process(int((project.root / "pipe").read_text()))
    process.send_signal(number)
    if number == signal.SIGKILL:
        process.wait()
    (project.root / "pipe").unlink()
    if number == signal.SIGKILL:
        process.communicate()
        assert any(has_ended(part) for _ in attempts(60))
    else:
        assert project.finish(process) == "2 passed, 2 failed"
        assert "failed: the run was interrupted" in project.output
        assert "failed: 1 tests were collected and did not run" in project.output
    assert project.list_begun() == ["first", "swallows"]
    assert project.run("--tier=slow") == "3 passed, 0 failed" + remembering(1)
    assert project.list_begun() == ["later", "swallows"]


def has_ended(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.parametrize(
    "ending", ["os.execlp('true', 'true')", "os._exit(0)", "pytest.exit('', returncode=0)"]
)
def test_a_test_that_ends_pytest_with_status_0_fails_and_so_do_those_after_it(project, ending):
    tests = f"import os, pytest\ndef test_a(): ...\ndef test_b(): {ending}\ndef test_c(): ..."
    project.write("tests/unit/test_it.py", tests)
    assert project.run() == "1 passed, 2 failed"
    assert "failed: tests/unit/test_it.py::test_b" in project.output


def test_a_part_that_ends_with_status_0_while_it_collects_is_a_failure(project):
    project.write("tests/real/test_good.py", "def test_a(): ...")
    project.write("tests/compat/test_ends.py", "import os\nos._exit(0)")
    assert project.run("--tier=slow") == "1 passed, 1 failed"
    assert "failed: this part ended early: " in project.output


def test_a_part_that_fails_after_its_tests_leaves_nothing_to_remember(project):
    tests = "import atexit, os\ndef test_a(): atexit.register(os._exit, 3)"
    project.write("tests/unit/test_it.py", tests)
    for _ in range(2):
        assert project.run() == "1 passed, 1 failed"
        assert "failed: this part ended with status 3: " in project.output


def test_what_has_passed_while_the_source_changed_is_not_remembered(project):
    tests = "import pathlib\ndef test_a(): pathlib.Path('tests/unit/data').write_text('new')"
    project.write("tests/unit/test_it.py", tests)
    assert project.run() == "1 passed, 0 failed"
    project.write("tests/unit/data", "")
    assert project.run() == "1 passed, 0 failed"


def test_nothing_runs_beside_a_file_that_boots_hosts(project):
    project.write("tests/real/booted.py", "")
    project.write("tests/real/site.py", "def boot():\n    from tests.real import booted")
    using = "import time\ndef use():\n    import tests.real.site\n"
    for name in ("boot1", "boot2"):
        project.write(f"tests/real/test_{name}.py", f"{using}def test_{name}(): time.sleep(0.2)")
    for folder in ("real", "compat", "sim", "unit"):
        tests = f"import time\ndef test_{folder}(): time.sleep(0.5)"
        project.write(f"tests/{folder}/test_{folder}.py", tests)
    assert project.run("--tier=slow") == "6 passed, 0 failed"
    assert project.read_log()[-4:] == [
        "begin test_boot1",
        "end test_boot1",
        "begin test_boot2",
        "end test_boot2",
    ]


def test_remembered_times_are_recorded_and_those_of_unfinished_files_are_not():
    results = [
        Result(2, "old.py::a", "slow", has_failed=False, is_remembered=True),
        Result(3, "old.py::b", "slow", has_failed=False, is_remembered=True),
        Result(7, "new.py::a", "slow", has_failed=False),
        Result(1, "failed.py::a", "slow", has_failed=True),
        Result(1, "stopped.py::a", "slow", has_failed=False),
    ]
    outcome = suite._Outcome(results, {"stopped.py::b"}, {})
    assert suite._sum_durations(outcome, is_shard=False) == {"slow": {"old.py": 5, "new.py": 7}}


def test_a_shard_records_no_time_of_striped_cases():
    results = [Result(2, f"{tier}.py::a", tier, has_failed=False) for tier in ("slow", "striped")]
    outcome = suite._Outcome(results, set(), {})
    assert suite._sum_durations(outcome, is_shard=True) == {"slow": {"slow.py": 2}}


def test_a_failed_teardown_of_the_session_is_never_remembered_as_a_pass(project):
    leaking = "import pytest\n@pytest.fixture(scope='session')\ndef lab():\n    yield\n    1 / 0\n"
    project.write("tests/unit/test_a.py", leaking + "def test_a(lab): ...")
    for name in "bcde":
        project.write(f"tests/unit/test_{name}.py", f"def test_{name}(): 1 / 0")
    assert ", 0 failed" not in project.run()
    for name in "bcde":
        project.write(f"tests/unit/test_{name}.py", f"def test_{name}(): ...")
    assert ", 0 failed" not in project.run()
    assert "a" in project.list_begun()
