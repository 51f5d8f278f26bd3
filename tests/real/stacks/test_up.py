"""A project in the shapes of well-known products, from `swarmd up` to `down`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import ran, swarmd
from tests.real.stacks.helpers.up import buildx_config as buildx_config
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

#: A one-shot setup and a worker on the application's volume, a database with a data directory and a
#: loopback port, and a built proxy with mounted files.
COMPOSE = """
x-base: &base {image: busybox, stop_signal: SIGKILL}
services:
  setup:
    <<: *base
    entrypoint: /setup.sh
    volumes: [./setup.sh:/setup.sh:ro, media:/media]
  app:
    <<: *base
    command: httpd -f -h /media
    container_name: the-app
    restart: unless-stopped
    depends_on: {setup: {condition: service_completed_successfully}}
    volumes: [media:/media]
  worker:
    <<: *base
    command: sleep 1000
    deploy: {replicas: 2}
    volumes: ["media:/media:ro", "queue:/queue"]
  db:
    <<: *base
    entrypoint: []
    command: httpd -f -h /data
    env_file: db.env
    ports: ["127.0.0.1:8473:80"]
    volumes: [./data:/data]
  proxy:
    build: .
    stop_signal: SIGKILL
    command: httpd -f -h /www
    read_only: true
    tmpfs: [/run]
    labels: [swarmd.route=site.test]
    security_opt: ["no-new-privileges:true"]
    ports: ["8472:80"]
    volumes: [./www:/www:ro]
volumes: {media: , queue: }
"""
FILES = {
    "compose.yaml": COMPOSE,
    "Dockerfile": "FROM busybox\nVOLUME /cache\n",
    "setup.sh": "#!/bin/sh\necho prepared >> /media/index.html\n",
    "db.env": 'TOPIC="room/{{ .Room }}" # quoted\n',
    "www/index.html": "first",
    "www/sub/empty": "",
}


def test_a_project_runs_unchanged_and_keeps_its_data(
    swarm: RealSwarm, tmp_path: Path, buildx_config: str
) -> None:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)

    variables = os.environ | {
        "PATH": f"{Path(swarm.docker_command(1)[0]).parent}:{os.environ['PATH']}",
        "DOCKER_CONFIG": buildx_config,
        "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(1))}",
    }

    def said(*argv: str, status: int = 0) -> str:
        command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, *argv]
        done = subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False
        )
        print(f"$ swarmd {' '.join(argv)}\n{done.stdout}{done.stderr}")  # noqa: T201 - for a failure
        assert done.returncode == status
        return done.stdout + done.stderr

    def within(service: str, script: str, count: int = 1) -> str:
        task = swarm.settled(f"site_{service}", count)[-1]
        return swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-c", script)

    up = ("up", "-p", "site", "--pull", "never")
    assert "./www/index.html" in said(*up, "--dry-run", "--verbose", status=2)
    shown = said(*up)
    assert "exporting to image" in shown
    assert "app, setup, worker stay together on one node, with media, queue" in shown
    assert "/cache of proxy" in shown
    assert "WARNING: proxy: these labels have no effect on a container" in shown
    assert "Nothing had to change" in said(*up)
    assert f"proxy  {swarm.ip(1)}:8472 → 80/tcp" in shown
    assert within("db", 'echo "$TOPIC" | tee /data/row') == "room/{{ .Room }}\n"
    assert within("worker", "cat /media/index.html; echo job > /queue/job", 2) == "prepared\n"
    script = "touch /www/lost || wc -c < /www/sub/empty; touch /run/pid && wget -qO- the-app"
    assert within("proxy", script).split() == ["0", "prepared"]

    within("proxy", "echo warm > /cache/page")
    (tmp_path / "www/index.html").write_text("second")
    assert "Nothing had to change" in said(*up, "--remove-orphans", "app")
    assert "4 services unchanged" in said(*up)
    assert within("proxy", "cat /www/index.html") == "second"

    def row_at(address: str) -> str:
        curl = ["curl", "-sm5", "--noproxy", "*", f"http://{address}:8473/row"]
        return swarm.lab.run(swarm.host(1), curl, is_checked=False)

    (app,) = swarm.settled("site_app", 1)
    assert {task.place for task in swarm.settled("site_worker", 2)} == {app.place}
    swarm.eventually("the loopback port has the row", lambda: "room/" in row_at("127.0.0.1"))
    assert row_at(swarm.ip(1)) == ""

    said("down", "-p", "site")
    (tmp_path / "compose.yaml").write_text(COMPOSE.replace("  db:", "  store:"))
    said(*up)
    assert within("store", "cat /data/row") == "room/{{ .Room }}\n"
    assert within("worker", "cat /media/* /queue/job", 2).split() == ["prepared", "prepared", "job"]

    assert within("proxy", "cat /cache/page") == "warm\n"

    said("down", "-p", "site", "--volumes")
    for number in swarm.numbers:
        for name in swarm.engine_docker(number, "volume", "ls", "-qf", "name=site_").split():
            assert name == "site_dir.data"
            swarm.docker(number, "volume", "rm", name)


SIDECARS = """
x-base: &base {image: busybox, stop_signal: SIGKILL, command: sleep 1000}
services:
  box:
    <<: *base
    command: sleep 4711
    container_name: the-box
    network_mode: none
    ipc: shareable
    shm_size: 3m
    volumes: ["notes:/notes"]
    post_start:
      - command: sh -c 'sleep 1; echo "$$(id -u) $$PWD $$WORD" >> /dev/shm/seen'
        user: "7"
        working_dir: /tmp
        environment: {WORD: hooked}
    pre_stop: [{command: touch /notes/left}]
  side: {<<: *base, network_mode: "container:the-box", pid: "service:box", ipc: "service:box"}
  lost: {<<: *base, profiles: [bad], restart: "no", post_start: [{command: absent}]}
volumes: {notes: }
"""


def test_a_service_joins_the_namespaces_of_one_with_hooks_and_no_network(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    (tmp_path / "compose.yaml").write_text(SIDECARS)
    project = ("-p", "pod", "-f", str(tmp_path / "compose.yaml"))
    swarmd(swarm, "up", *project, "--pull", "never")
    (box,) = swarm.settled("pod_box", 1)
    (side,) = swarm.settled("pod_side", 1)
    assert box.place == side.place
    script = "ls /sys/class/net; cat /dev/shm/seen /proc/1/cmdline; grep shm /proc/mounts"
    seen = swarm.engine_docker(side.place, "exec", side.container_id, "sh", "-c", script)
    assert all(word in seen for word in ("7 /tmp hooked", "4711", "size=3072k"))
    assert "eth" not in seen
    failed = ran(swarm, "up", *project, "--pull", "never", "lost")
    assert (failed.returncode, "post_start hook 1" in failed.stderr) == (1, True), failed
    swarmd(swarm, "down", *project)
    look = ("run", "--rm", "--network=none", "-v", "pod_notes:/notes", "busybox", "ls", "/notes")
    assert swarm.engine_docker(box.place, *look) == "left\n"
    swarmd(swarm, "down", *project, "--volumes")
