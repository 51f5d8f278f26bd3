"""docs/guide/deploy.md, typed into a shell on three hosts: each command prints what the page shows.

The swarm is formed by hand, as the page's end says; test_hosts.py and test_wheel.py run `node add`.
"""

import re
import shlex
from pathlib import Path

import pytest

from tests.real import pages
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real

PAGE = Path(__file__).parents[3] / "docs/guide/deploy.md"
_TOKEN = "SWMTKN-1-…"
#: A word of a command → its exit status, where that is not 0.
_STATUS = {"--dry-run": 2, "wrong port": 1, "status": 1}
#: These follow a change that takes a moment, and the test types faster than any reader.
_RETRIED = re.compile(r"swarmd (node ls|route ca|swarm leave$)|.* (https://|cat /data)")


@pytest.mark.timeout(600)
def test_each_command_of_the_tutorial_prints_what_the_page_shows(
    hosts: RealSwarm, tmp_path: Path
) -> None:
    hosts.reset()
    hosts.start()
    story, formation = PAGE.read_text().split("### Forming the swarm by hand")
    web, data, dead_host = re.split("## 6. Back up data|Now cut the power of `host3`", story)

    _follow(hosts, formation, tmp_path)
    (tmp_path / "compose.yaml").write_text(pages.find_yaml(web))
    _follow(hosts, web, tmp_path)

    (tmp_path / "compose.override.yaml").write_text(pages.find_yaml(data))
    (tmp_path / "backups").mkdir()
    _follow(hosts, data.replace("/mnt", str(tmp_path)), tmp_path)
    assert _find_notes(hosts) == 3

    hosts.lab.poweroff(hosts.host(3))
    hosts.eventually("the host is down", lambda: hosts.node_states(1)[hosts.host(3)] == "Down")
    assert {task.place for task in hosts.settled("hello_web", 3)} == {1, 2}
    _follow(hosts, dead_host, tmp_path)


def _follow(hosts: RealSwarm, text: str, folder: Path) -> None:
    for number, command, shown in pages.find_steps(text.replace("192.0.2.11", hosts.ip(1))):
        if "volume move" in command and _find_notes(hosts) == 3:
            continue
        if "node promote" in command:
            hosts.eventually("all are ready", lambda: _count_ready(hosts) == 3)
        _check_step(hosts, number, command, shown, folder)


def _check_step(hosts: RealSwarm, number: int, command: str, shown: str, folder: Path) -> None:
    typed = command.replace(_TOKEN, hosts.token("worker")) if _TOKEN in command else command
    typed = re.sub(r"\bhost(\d)\b", rf"{hosts.lab.prefix}\1", typed)
    typed = typed.replace("swarmd up", "swarmd up --pull never")  # there is no registry
    typed = typed.replace("stack rollback", "stack rollback --no-resolve-image")
    expected = next((_STATUS[word] for word in shlex.split(command) if word in _STATUS), 0)

    def run() -> tuple[int, list[str]]:
        printed, status = pages.run_in_shell(hosts, number, typed, folder)
        print(f"host{number}# {command}\n{printed}")  # noqa: T201 - shown if the test fails
        if command == "swarmd node ls" and printed.count("Leader") == 1:  # any manager may lead
            printed = printed.replace("Leader", "Reachable")
            return status, pages.list_missing_lines(shown.replace("Leader", "Reachable"), printed)
        return status, pages.list_missing_lines(shown, printed)

    if _RETRIED.match(command):
        hosts.eventually(f"`{command}` prints what the page shows", lambda: run() == (expected, []))
    else:
        assert run() == (expected, []), command


def _find_notes(hosts: RealSwarm) -> int:
    (task,) = hosts.settled("hello_notes", 1)
    return task.place


def _count_ready(hosts: RealSwarm) -> int:
    return list(hosts.node_states(1).values()).count("Ready")
