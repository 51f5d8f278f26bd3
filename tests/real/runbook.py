"""docs/reference/operations.md as a test reads it: the commands of a section, run on a lab's hosts as they stand."""

import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.real.swarm import COMMAND_S, RealSwarm
from tools.lab.waits import stretch

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/reference/operations.md"
_COMMAND = re.compile(r"^    host(\d)# (.+)$", re.MULTILINE)
_HEADING = re.compile(r"^##+ (.+)$", re.MULTILINE)


def headings() -> list[str]:
    """Of all procedures."""
    return _HEADING.findall(PAGE.read_text())


def commands(heading: str) -> list[tuple[int, str]]:
    """(number of the host, command) of a section, in their order."""
    _, found, rest = PAGE.read_text().partition(f"# {heading}\n")
    assert found, heading
    section = _HEADING.split(rest, maxsplit=1)[0]
    return [(int(number), command) for number, command in _COMMAND.findall(section)]


class Runbook:
    """Types commands of the page; files of `/root` are in `folder`."""

    def __init__(self, swarm: RealSwarm, folder: Path) -> None:
        self._swarm = swarm
        self._folder = folder

    def follow(self, heading: str, words: Mapping[str, str] | None = None) -> str:
        """Run a section's commands, with `words` in the place of others; what they printed."""
        return "".join(
            self.run(number, command, words or {}) for number, command in commands(heading)
        )

    def run(self, number: int, command: str, words: Mapping[str, str]) -> str:
        """One command."""
        swarm = self._swarm
        host = self._swarm.host(number)
        for word, instead in words.items():
            command = command.replace(word, instead)
        command = command.replace("/root/", f"{self._folder}/")
        command = re.sub(r"192\.0\.2\.1(\d)", lambda m: swarm.ip(int(m[1])), command)
        command = re.sub(r"\bhost(\d)\b", lambda m: swarm.host(int(m[1])), command)
        program, *argv = command.split()
        if program == "systemctl":
            assert argv == ["disable", "--now", "swarmd.socket", "swarmd"]
            swarm.daemons[number].end()
            return ""
        if program == "rm":
            assert "/var/lib/swarmd" in argv
            shutil.rmtree(swarm.lab.host_folder(host) / "swarmd")
            return ""
        assert program == "swarmd", command
        done = subprocess.run(
            [sys.executable, "-m", "swarmd", "--host", swarm.daemons[number].url, *argv],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=stretch(COMMAND_S),
            check=False,
        )
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}\n{swarm.logs()}"
        return done.stdout
