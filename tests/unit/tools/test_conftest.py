"""What `tests/conftest.py` promises to all tests, tried in a pytest of its own."""

from pathlib import Path

import pytest

from tests.unit.tools.helpers.conftest import run

pytestmark = pytest.mark.slow

#: Has an eighth of a processor at most, and needs a fifth of the limit's time on it.
_STARVED = """
import os, subprocess, sys, time, pytest

WORK = "import time\\nt = time.process_time()\\nwhile time.process_time() < t + 0.3: pass"

@pytest.fixture(autouse=True)
def rivals():
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
    spin = ["sh", "-c", "while kill -0 $PPID; do :; done"]
    started = [subprocess.Popen(spin, stderr=subprocess.DEVNULL) for _ in range(7)]
    yield
    for one in started:
        one.kill()
        one.wait()

def test_it():
    began = time.perf_counter()
    subprocess.run([sys.executable, "-S", "-c", WORK], check=True)
    assert time.perf_counter() - began > 1.5
"""
_DRAWING = """
from hypothesis import given, strategies as st
{imports}

@given(st.integers(), st.text())
def test_it(number, text):
    print("drawn", number, ascii(text))
"""


def test_waiting_for_a_processor_does_not_use_up_the_time_limit(tmp_path: Path) -> None:
    ran = run(tmp_path, _STARVED, "--timeout=1.5")
    assert ran.returncode == 0, ran.stdout


@pytest.mark.parametrize("endless", ["time.sleep(3600)", "while True: pass"])
def test_a_test_that_never_ends_fails(tmp_path: Path, endless: str) -> None:
    ran = run(tmp_path, f"import time\ndef test_it():\n    {endless}\n", "--timeout=0.2")
    assert "Timeout (>0.2s)" in ran.stdout
    assert ran.returncode == 1


@pytest.mark.parametrize(
    "source", ["def test_it(): pytest.skip('no tool')", "pytest.importorskip('no_tool')"]
)
def test_a_skip_is_a_failure(tmp_path: Path, source: str) -> None:
    ran = run(tmp_path, f"import pytest\n{source}\n")
    assert "No test may skip" in ran.stdout
    assert ran.returncode != 0


def test_property_tests_draw_the_same_examples_unless_asked_for_others(tmp_path: Path) -> None:
    def drawn(imports: str, *flags: str) -> list[str]:
        said = run(tmp_path, _DRAWING.format(imports=imports), *flags).stdout
        return [line for line in said.splitlines() if line.startswith("drawn")]

    first = drawn("")
    assert len(first) == 100
    assert drawn("import swarmd.defaults") == first
    assert len({*drawn("", "--hypothesis-profile=random")} - {*first}) > 50
