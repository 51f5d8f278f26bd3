"""docs/tutorial.md, typed into a shell on two hosts: each command prints what the page shows."""

import re
import shlex
import sys
from pathlib import Path

import pytest

from tests.real.swarm import COMMAND_S, RealSwarm

pytestmark = pytest.mark.real

PAGE = Path(__file__).parents[3] / "docs" / "tutorial.md"
#: The number of a host, a command, and the lines of output below it.
_STEP = re.compile(r"^    host(\d)# (.+)\n((?:    (?!host\d#).*\n)*)", re.MULTILINE)
_TOKEN = "SWMTKN-1-…"
#: A word of a command → its exit status, where that is not 0.
_STATUS = {"plan": 2, "wrong port": 1}


def test_each_command_of_the_tutorial_prints_what_the_page_shows(
    hosts: RealSwarm, tmp_path: Path
) -> None:
    hosts.reset()
    hosts.start(1, 2)
    page = PAGE.read_text().replace("192.0.2.11", hosts.ip(1))
    (tmp_path / "hello.yml").write_text(page.split("```yaml\n")[1].split("```")[0])
    steps = _STEP.findall(page)
    assert len(steps) == len(re.findall(r"host\d# ", page)) > 0
    for number, command, shown in steps:
        if command == "swarmd node ls":  # nobody types faster than a node reports
            hosts.eventually("both are ready", lambda: _count_ready(hosts) == 2)
        typed = command.replace(_TOKEN, hosts.token("worker")) if _TOKEN in command else command
        typed = re.sub(r"stack (deploy|plan)", r"\g<0> --resolve-image=never", typed)  # no registry
        typed = typed.replace("stack rollback", "stack rollback --no-resolve-image")
        printed, status = _run(hosts, int(number), typed, tmp_path)
        expected = next((_STATUS[word] for word in shlex.split(command) if word in _STATUS), 0)
        missing = [line for line in shown.splitlines() if not _is_in(line, printed)]
        assert (status, missing) == (expected, []), f"{command}\n{printed}"


def _count_ready(hosts: RealSwarm) -> int:
    return list(hosts.node_states(1).values()).count("Ready")


def _run(hosts: RealSwarm, number: int, command: str, folder: Path) -> tuple[str, int]:
    """Both streams of a command in a host's shell, with the page's names of hosts; its status."""
    script = (
        f'cd {folder}; PATH={Path(sys.executable).parent}:$PATH; {command} 2>&1; printf "\\n$?"'
    )
    argv = ["env", "-i", "PATH=/usr/bin:/bin", "LANG=C.UTF-8", "sh", "-c", script]
    output = hosts.lab.run(hosts.host(number), argv, longest_s=COMMAND_S)
    printed, _, status = output.rpartition("\n")
    return re.sub(rf"\b{hosts.lab.prefix}(\d)\b", r"host\1", printed), int(status)


def _is_in(line: str, printed: str) -> bool:
    """Whether it is a whole line of the output, in columns of any width; `…` stands for anything."""
    words = (re.escape(word).replace("…", ".*") for word in line.split())
    return re.search(rf"^ *{' +'.join(words)} *$", printed, re.MULTILINE) is not None
