"""No benchmark can break unnoticed."""

import importlib

import pytest

from benchmarks import __main__ as runner
from tests.house.tree import ROOT, name_of

FILES = (ROOT / "benchmarks").glob("[a-z]*.py")
BENCHMARKS = sorted(file.stem for file in FILES if '"__main__"' in file.read_text())


def test_each_benchmark_has_one_tiny_run_in_tests_benchmarks() -> None:
    tests = (ROOT / "tests/benchmarks").glob("test_*.py")
    runs = [name for file in tests for name in importlib.import_module(name_of(file)).RUNS]
    assert sorted(runs) == BENCHMARKS


def test_the_readme_has_each_benchmark_and_no_command_twice():
    commands = runner.list_commands()
    assert sorted({name for name, *_ in commands}) == BENCHMARKS
    assert len(set(map(tuple, commands))) == len(commands)


@pytest.mark.parametrize(
    ("flag", "suffix", "starts"), [("--help", ".txt", 1), ("--wrong", ".failed", 2)]
)
def test_a_second_run_repeats_only_what_has_failed(tmp_path, monkeypatch, flag, suffix, starts):
    waits = []
    monkeypatch.setattr(runner, "_wait_until_quiet", lambda: waits.append(flag))
    for _ in range(2):
        assert runner.run(["deploy", flag], tmp_path) == (suffix == ".txt")
    [output] = tmp_path.iterdir()
    assert (output.suffix, len(waits)) == (suffix, starts)
    assert "usage:" in output.read_text()
