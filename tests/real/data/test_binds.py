"""Folders of a host stay in use after a take-over from a laptop."""

import sys
from pathlib import Path

import pytest

from tests.real.data.helpers.from_compose import Operator
from tests.real.data.helpers.take_over import operator

__all__ = ["operator"]
pytestmark = pytest.mark.real

FILE = """
name: papers
x-swarmd-bind: [./consume, ./export]
services:
  app:
    image: busybox
    init: true
    command: sh -c 'trap "echo stop >> /log/app; exit" TERM; sleep 1000 & wait'
    volumes: ["./consume:/consume:ro", "./export:/export", "../notes:/notes", "./log:/log"]
"""


def test_files_pass_between_the_host_and_the_task(operator: Operator, tmp_path: Path) -> None:
    host = tmp_path / "srv/papers"
    laptop = tmp_path / "laptop/papers"
    for folder in (host, laptop):
        (folder / "log").mkdir(parents=True)
        (folder / "log/app").write_text("start\n")
        (folder / "compose.yaml").write_text(FILE)

    def exchange(text: str) -> None:
        (host / "consume/scan").write_text(text)
        script = "cp /consume/scan /export; cp /consume/scan /notes"
        operator.run(1, f"swarmd -p papers exec app sh -c '{script}'")
        assert (host / "export/scan").read_text() == (host / "../notes/scan").read_text() == text

    operator.run(1, f"cd {host} && swarmd config | docker compose -f - config -q")
    operator.run(1, f"cd {host} && docker compose up -d")
    operator.run(1, f"cd {laptop} && swarmd up --take-over --pull never")
    exchange("first")
    operator.run(1, "docker rm papers-app-1")
    as_host = f"hostname {operator.swarm.host(1)} && {sys.executable} -m swarmd up --pull never"
    later = operator.run(1, f"cd {host} && unshare --uts sh -c '{as_host}'")
    assert ("Nothing had to change" in later, "Not sent" in later) == (True, False)
    operator.run(1, f"cd {laptop} && swarmd down && swarmd up --pull never")
    exchange("second")
