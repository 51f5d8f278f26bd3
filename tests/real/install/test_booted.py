"""The hosts with systemd on which the package is tested."""

import subprocess
from pathlib import Path

import pytest

from tests.real.booted import booted

pytestmark = pytest.mark.real


def test_a_host_boots_after_one_that_was_slow_to_end(tmp_path):
    trees = (Path("/sys/fs/cgroup", name) for name in ("unified", "systemd", ""))
    tree = next(tree for tree in trees if (tree / "cgroup.procs").exists())
    leftover = tree / "swarmd-slow-host/payload"
    leftover.mkdir(parents=True, exist_ok=True)
    with subprocess.Popen(["sleep", "3"]) as last_process:
        (leftover / "cgroup.procs").write_text(str(last_process.pid))
        with booted(tmp_path / "slow-host") as host:
            assert last_process.poll() == 0
            assert host.run("systemctl", "is-active", "docker") == "active\n"
