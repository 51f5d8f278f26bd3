"""The helpers of `test_take_over` that other tests use too."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.data.helpers.from_compose import Operator
from tests.real.swarm import RealSwarm
from tools.lab.lab import Lab

FILE = """
name: notes
services:
  app:
    image: notes.invalid/app
    restart: always
    init: true
    command:
      - sh
      - -c
      - trap 'for f in /rows /media /declared; do echo stop >> $$f/log; done; exit' TERM;
        httpd -p 80 -h /; sleep 1000 & wait
    ports: ["8080:80"]
    volumes: ["rows:/rows", "./media:/media", "./key:/key"]
  worker:
    build: .
    restart: on-failure:3
    init: true
    command: sleep 1000
    depends_on: [app]
    scale: 2
    volumes: ["./media:/media:ro"]
volumes: {rows: }
"""
DOCKERFILE = "FROM busybox\nCOPY version /version\nVOLUME /declared\n"


@pytest.fixture
def operator(lab: Lab, engine_bin: Path, tmp_path: Path) -> Iterator[Operator]:
    swarm = RealSwarm(lab, engine_bin / "docker", tmp_path, nodes=2)
    swarm.reset()
    swarm.form(managers=1)
    operator = Operator(swarm, tmp_path, engine_bin)
    (tmp_path / "laptop").mkdir()
    for folder in (tmp_path, tmp_path / "laptop"):
        (folder / "compose.yaml").write_text(FILE)
        (folder / "Dockerfile").write_text(DOCKERFILE)
    # The failed attempt on the host lists other files than the one from the laptop.
    for folder in (tmp_path, tmp_path / "laptop"):
        (folder / "media").mkdir()
        (folder / "media/logo").write_text("logo\n")
    (tmp_path / "media/photo").write_text("photo\n")
    yield operator
    swarm.reset()
    for number in swarm.numbers:
        operator.run(number, "docker rmi -f notes.invalid/app notes-worker; docker image prune -f")
    swarm.power_off()
