"""Runs a benchmark as its user does, and checks that it ends well and prints figures."""

import contextlib
import os
import re
import signal
import subprocess
import sys

from tests.house.tree import ROOT

#: For an interrupted benchmark to remove its lab.
_CLEANUP_S = 60


def check_run(name: str, flags: str, expected: str) -> None:
    """`expected` is a part of the last rows, with `#` for each figure, and with single spaces."""
    with subprocess.Popen(
        [sys.executable, "-m", f"benchmarks.{name}", *flags.split()],
        cwd=ROOT,
        env={"SWARMD_TEST_LAB": "test", **os.environ},
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            output, _ = process.communicate()
        finally:
            process.send_signal(signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_CLEANUP_S)
            process.kill()
    print(output)  # noqa: T201 - pytest shows it with a failure
    assert process.returncode == 0, f"benchmarks.{name} ended with {process.returncode}"
    pattern = r"-?\d+(\.\d+)?".join(map(re.escape, expected.split("#")))
    assert re.search(pattern, " ".join(output.split())), f"the output lacks {expected!r}"
