"""The helpers of `test_conftest` that other tests use too."""

import os
import subprocess
import sys
from pathlib import Path

from tests.house.tree import ROOT


def run(
    folder: Path, source: str, *flags: str, wait_factor: int = 1
) -> subprocess.CompletedProcess[str]:
    (folder / "test_it.py").write_text(source)
    plugins = ("-p", "pytest_timeout", "-p", "_hypothesis_pytestplugin", "-p", "tests.conftest")
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-qs", "--assert=plain", *plugins, *flags],
        cwd=folder,
        env={
            **os.environ,
            "PYTHONPATH": str(ROOT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "SWARMD_TEST_WAIT_FACTOR": str(wait_factor),
        },
        capture_output=True,
        text=True,
        check=False,
    )
