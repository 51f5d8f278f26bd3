"""What builds and uploads print."""

import queue
from pathlib import Path

import pytest

from swarmd.client.progress import report_progress
from swarmd.deploy.ship.docker import Docker
from tests.unit.deploy.ship.helpers.ship import recipe

BUILD_LOG = """Step 1/4 : RUN apt-get update
 ---> Using cache
 ---> 0123456789ab
Step 2/4 : RUN make
 ---> Running in 0123456789ab
cc main.c
 ---> 0123456789ab
Step 3/4 : COPY absent /
"""


def test_the_classic_builder_shows_only_the_steps_that_ran(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    program = tmp_path / "docker"
    program.write_text(f"#!/bin/sh\nprintf '{BUILD_LOG}'\n[ $1 = version ]\n")
    program.chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert Docker().build(recipe("build: ."), "web", is_quiet=False) is None
    assert capsys.readouterr().err == "Step 2/4 : RUN make\ncc main.c\nStep 3/4 : COPY absent /\n"


def test_only_a_long_step_reports_its_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = queue.Queue[str]()
    with report_progress(lines.put, "quick"):
        pass
    monkeypatch.setattr("swarmd.client.progress._INTERVAL_S", 0.001)
    with report_progress(lines.put, lambda: "sent 1 MB"):
        assert all(lines.get().startswith("  sent 1 MB (") for _ in range(2))
