"""A project that `swarmd up` of version 0.3.0 has deployed loses nothing at its next `up`."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.swarm import RealSwarm
from tests.real.upgrading import upgrade_at_once
from tests.real.versions import LEVEL_8, SOURCE, unpacked

pytestmark = pytest.mark.real

#: The volume of `db` lies below a mounted one.  It writes each line to both.
COMPOSE = """
name: old
services:
  db:
    image: localhost/with-data
    environment: [RELEASE]
    command: >
      sh -c 'trap exit TERM; cd /srv; while sleep 0.1;
      do echo $$RELEASE >> data/log; echo $$RELEASE >> log; done'
    volumes: ["outer:/srv"]
  web:
    build: .
    command: sleep 1000
    stop_signal: SIGKILL
    deploy: {replicas: 2}
    volumes: [/written]
volumes: {outer: }
"""


@pytest.fixture
def swarm(hosts: RealSwarm, tmp_path: Path) -> Iterator[RealSwarm]:
    """A manager and a worker of that version."""
    hosts.reset()
    code = unpacked(LEVEL_8 / SOURCE, tmp_path / "release")
    for number in (1, 2):
        hosts.daemons[number].source = code
        plain = hosts.engine_docker(number, "create", "busybox").strip()
        change = "--change=VOLUME /srv/data/"
        hosts.engine_docker(number, "commit", change, plain, "localhost/with-data")
    hosts.start(1, 2)
    hosts.docker(1, "swarm", "init", "--advertise-addr", hosts.ip(1), "--task-history-limit=1")
    hosts.join(2, hosts.token("worker"))
    yield hosts
    for daemon in hosts.daemons.values():
        daemon.source = None


def test_anonymous_volumes_are_kept_with_their_last_write(swarm: RealSwarm, tmp_path: Path) -> None:
    project = tmp_path / "project"
    project.mkdir()
    (project / "compose.yaml").write_text(COMPOSE)
    (project / "Dockerfile").write_text("FROM busybox\nVOLUME /uploads\n")
    variables = os.environ | {
        "PATH": f"{Path(swarm.docker_command(1)[0]).parent}:{os.environ['PATH']}",
        "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(1))}",
    }

    def up(release: str, *flags: str, status: int = 0) -> str:
        command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, "up"]
        done = subprocess.run(
            [*command, "--pull=never", f"--file={project}/compose.yaml", *flags],
            cwd=swarm.daemons[1].source or project,  # so the client has the manager's version
            env=variables | {"RELEASE": release},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def run_in_tasks(service: str, count: int, script: str) -> set[str]:
        return {
            swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)
            for task in swarm.settled(f"old_{service}", count)
        }

    assert "old_db has a volume without a name" in up("one")
    look = "cat /uploads/* /written/*; stat -c %u:%a /uploads"
    write = "hostname | tee /uploads/a > /written/b; chown 33 /uploads; chmod 750 /uploads"
    files = run_in_tasks("web", 2, f"{write}; {look}")
    assert len(files) == 2

    upgrade_at_once(swarm, (1, 2))
    swarm.eventually(
        "all list volumes", lambda: not swarm.daemons[1].get("/swarmd/volumes")["Missing"]
    )
    (project / "Dockerfile").write_text("FROM busybox\nVOLUME /uploads /added\n")
    plan = up("two", "--dry-run", status=2)
    assert plan.count("with its files") == 5, plan
    assert "becomes old_at.web.uploads..2" in plan
    assert "web starts empty at /added" in up("two")
    assert run_in_tasks("web", 2, look) == files
    (counts,) = run_in_tasks("db", 1, "cd /srv; grep -c one log; grep -c one data/log")
    in_named, in_anonymous = map(int, counts.split())
    assert in_anonymous >= in_named > 0
    assert "Nothing had to change" in up("two")
    # The engine still lists an anonymous volume that the swarm had kept, but its files have moved.
    names = [volume["Name"] for volume in swarm.daemons[1].get("/swarmd/volumes")["Volumes"]]
    assert all(name.startswith("old_") for name in names), names
