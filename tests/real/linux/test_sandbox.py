"""What a process still sees in the sandbox of a follower."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.real

SCRIPT = """
import json, os, pathlib, sys
from swarmd.linux.sandbox import enter_sandbox

folder = pathlib.Path(sys.argv[1])
enter_sandbox(folder / "root", {"/run/given": folder / "given"})
print(json.dumps({
    "is root": 0 in (*os.getresuid(), *os.getresgid(), *os.getgroups()),
    "files": os.listdir("/etc") + os.listdir("/run"),
    "sees others": (folder / "other").exists() or os.path.exists("/proc"),
    "is read-only": bool(os.statvfs("/usr/bin").f_flag & os.ST_RDONLY),
}))
"""


def test_the_sandbox_has_only_programs_and_what_it_is_given(tmp_path: Path) -> None:
    for name in ("given", "other"):
        (tmp_path / name).touch()
    assert json.loads(subprocess.check_output([sys.executable, "-c", SCRIPT, tmp_path])) == {
        "is root": False,
        "files": ["passwd", "given"],
        "sees others": False,
        "is read-only": True,
    }
    assert not any((tmp_path / "root").iterdir())
