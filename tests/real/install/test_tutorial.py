"""docs/tutorial.md, typed into a shell on two hosts: each command prints what the page shows."""

import re
import shlex
from pathlib import Path

import pytest

from tests.real import pages
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real

PAGE = Path(__file__).parents[3] / "docs" / "tutorial.md"
_TOKEN = "SWMTKN-1-…"
#: A word of a command → its exit status, where that is not 0.
_STATUS = {"plan": 2, "wrong port": 1, "status": 1}


def test_each_command_of_the_tutorial_prints_what_the_page_shows(
    hosts: RealSwarm, tmp_path: Path
) -> None:
    hosts.reset()
    hosts.start(1, 2)
    page = PAGE.read_text().replace("192.0.2.11", hosts.ip(1))
    (tmp_path / "hello.yml").write_text(pages.find_yaml(page))
    for number, command, shown in pages.find_steps(page):
        if command == "swarmd node ls":  # nobody types faster than a node reports
            hosts.eventually("both are ready", lambda: _count_ready(hosts) == 2)
        typed = command.replace(_TOKEN, hosts.token("worker")) if _TOKEN in command else command
        typed = re.sub(r"stack (deploy|plan)", r"\g<0> --resolve-image=never", typed)  # no registry
        typed = typed.replace("stack rollback", "stack rollback --no-resolve-image")
        printed, status = pages.run_in_shell(hosts, number, typed, tmp_path)
        expected = next((_STATUS[word] for word in shlex.split(command) if word in _STATUS), 0)
        missing = pages.list_missing_lines(shown, printed)
        assert (status, missing) == (expected, []), f"{command}\n{printed}"


def _count_ready(hosts: RealSwarm) -> int:
    return list(hosts.node_states(1).values()).count("Ready")
