"""Runs the commands of `benchmarks/README.md`, one at a time, on a quiet machine.

    python -m benchmarks [NAME ...]

Each output goes to dist/benchmarks/COMMIT.  A command that has a result there is skipped, so an
interrupted run goes on where it ended.  The output of a failure ends in `.failed`; the status is then 1.
"""

import argparse
import os
import re
import subprocess
import sys
import time
from pathlib import Path

_ROOT = Path(__file__).parents[1]
_MAX_BUSY_CORES = 0.2
_QUIET_TIMEOUT_S = 120


def list_commands() -> list[list[str]]:
    """The name and flags of each benchmark that the README has figures of, in its order."""
    text = (_ROOT / "benchmarks/README.md").read_text()
    return [words.split() for words in re.findall(r"`python -m benchmarks\.([^`]+)`", text)]


def _read_idle_s() -> float:
    return int(Path("/proc/stat").read_text().split()[4]) / os.sysconf("SC_CLK_TCK")


def _wait_until_quiet() -> None:
    """The load average is no measure: it remembers the last benchmark for minutes."""
    os.sync()
    for _ in range(_QUIET_TIMEOUT_S):
        before = _read_idle_s()
        time.sleep(1)
        if os.sysconf("SC_NPROCESSORS_ONLN") - (_read_idle_s() - before) <= _MAX_BUSY_CORES:
            return
    raise SystemExit("the machine is busy: end its other work, and run this again")


def run(command: list[str], folder: Path) -> bool:
    """Run a benchmark unless the folder has its result.  Returns whether it has one now."""
    name, *flags = command
    result = folder / f"{''.join(command)}.txt"
    if result.exists():
        return True
    _wait_until_quiet()
    print(*command, end=": ", flush=True)
    unfinished = result.with_suffix(".failed")
    began = time.perf_counter()
    with unfinished.open("w") as output:
        argv = [sys.executable, "-u", "-m", f"benchmarks.{name}", *flags]
        # After Ctrl-C, `subprocess.run` would kill it before it has removed its lab.
        status = subprocess.Popen(argv, cwd=_ROOT, stdout=output, stderr=output).wait()
    if status:
        print(f"failed, see {unfinished}", flush=True)
        return False
    unfinished.rename(result)
    print(f"{time.perf_counter() - began:.0f} s", flush=True)
    return True


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=_ROOT, text=True).strip()


def main() -> None:
    """Run all commands, or those of the named benchmarks."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", metavar="NAME")
    names = set(parser.parse_args().names)
    commands = list_commands()
    if unknown := names - {command[0] for command in commands}:
        parser.error(f"benchmarks/README.md has no command for {', '.join(sorted(unknown))}")
    if _git("status", "--porcelain", "--", "*.py"):
        raise SystemExit("the results are named by their commit: commit your changes first")
    folder = _ROOT / "dist/benchmarks" / _git("rev-parse", "--short=8", "HEAD")
    folder.mkdir(parents=True, exist_ok=True)
    passed = [run(command, folder) for command in commands if not names or command[0] in names]
    print(f"The results are in {folder}.")
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
