"""Types the commands of a manual's page into the shells of a lab's hosts."""

import re
import sys
from pathlib import Path

from tests.real.swarm import COMMAND_S, RealSwarm


def run_in_shell(
    hosts: RealSwarm, number: int, command: str, folder: Path, timeout_s: float = COMMAND_S
) -> tuple[str, int]:
    """Both streams of a command in a host's shell, with the page's names of hosts; its status."""
    path = f"{Path(sys.executable).parent}:{Path(hosts.docker_command(1)[0]).parent}:/usr/bin:/bin"
    script = f'cd {folder}; exec 2>&1; {command}\nprintf "\\n$?"'
    argv = ["env", "-i", f"PATH={path}", "LANG=C.UTF-8", "sh", "-c", script]
    output = hosts.lab.run(hosts.host(number), argv, longest_s=timeout_s)
    printed, _, status = output.rpartition("\n")
    return re.sub(rf"\b{hosts.lab.prefix}(\d)\b", r"host\1", printed), int(status)
