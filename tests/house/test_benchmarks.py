"""No benchmark can break unnoticed."""

import importlib
from types import SimpleNamespace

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


def fake_machine(monkeypatch, tmp_path, loads: list[float]) -> None:
    """Four cores, of which the next of `loads` are busy in each second."""
    stat = tmp_path / "stat"
    idle = [5000]

    def sleep(seconds: float) -> None:
        idle.append(round(100 * seconds * (4 - loads.pop(0))))
        stat.write_text(f"cpu  1 2 3 {sum(idle)} 5 6 7")

    stat.write_text("cpu  1 2 3 5000 5 6 7")
    sysconf = {"SC_CLK_TCK": 100, "SC_NPROCESSORS_ONLN": 4}.get
    monkeypatch.setattr(runner, "os", SimpleNamespace(sync=lambda: None, sysconf=sysconf))
    monkeypatch.setattr(runner, "time", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(runner, "Path", {"/proc/stat": stat}.get)


@pytest.mark.parametrize("busy", [[], [4, 1, 0.25], [1] * 119])
def test_a_benchmark_waits_for_the_first_quiet_second(tmp_path, monkeypatch, busy):
    loads = [*busy, 0.15, 0]
    fake_machine(monkeypatch, tmp_path, loads)
    runner._wait_until_quiet()
    assert loads == [0]


def test_no_benchmark_starts_on_a_machine_that_stays_busy(tmp_path, monkeypatch):
    fake_machine(monkeypatch, tmp_path, [0.25] * 120)
    with pytest.raises(SystemExit, match="the machine is busy"):
        runner.run(["deploy", "--help"], tmp_path)
    assert not list(tmp_path.glob("deploy*"))
