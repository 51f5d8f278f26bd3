"""No benchmark can break unnoticed."""

import importlib

from tests.house.tree import ROOT, name_of


def test_each_benchmark_has_one_tiny_run_in_tests_benchmarks() -> None:
    files = (ROOT / "benchmarks").glob("[a-z]*.py")
    benchmarks = [file.stem for file in files if '"__main__"' in file.read_text()]
    tests = (ROOT / "tests/benchmarks").glob("test_*.py")
    runs = [name for file in tests for name in importlib.import_module(name_of(file)).RUNS]
    assert sorted(runs) == sorted(benchmarks)
