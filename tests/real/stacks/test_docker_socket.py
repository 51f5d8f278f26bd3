"""Tools that mount Docker's socket, from files as their manuals write them, by the docker command.

The docker command is the machine's, so its tasks mount the machine's libraries.
"""

import json
import signal
from pathlib import Path

import pytest

from tests.real.api.helpers.swarmd_command import swarmd
from tests.real.stacks.helpers.traefik import TRAEFIK_IMAGE, import_traefik

pytestmark = pytest.mark.real

_STACK = """
services:
  traefik:
    image: {traefik}
    command:
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=2
      - --providers.swarm.network=edge_default
      - --entrypoints.web.address=:80
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy:
      placement: {{constraints: [node.role == manager]}}
  app:
    image: busybox
    init: true
    command: sh -c 'echo "version $${{VERSION:-1}}" > /tmp/index.html; exec httpd -f -h /tmp'
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.routers.app.rule=Host(`app.example.com`)
        - traefik.http.services.app.loadbalancer.server.port=80
        - updater.enable=true
  updater:
    image: busybox
    init: true
    command: sleep 1d
    configs: [update]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", {programs}]
    deploy: {{mode: global}}
configs:
  update: {{file: ./update}}
"""
_UPDATE = """
set -e
for service in $(/docker service ls --quiet --filter label=updater.enable=true); do
  /docker service update --detach --no-resolve-image --env-add VERSION="$1" "$service"
done
"""
_PROJECT = """
services:
  viewer:
    image: busybox
    init: true
    command: >-
      sh -c 'echo mine > /tmp/index.html;
      exec httpd -f -p $$(hostname -i | cut -d" " -f1):80 -h /tmp'
    ports: ["8080:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", {programs}]
"""


@pytest.fixture(scope="module")
def formed(hosts):
    """One manager and two workers.  The socket of the last one does not outlast its daemon."""
    hosts.reset()
    hosts.daemons[1].holds_socket = True
    hosts.daemons[2].holds_socket = True
    hosts.form(managers=1)
    return hosts


def _list_programs(swarm) -> str:
    folders = [path for path in ("/usr", "/lib", "/lib64") if Path(path).exists()]
    docker = Path(swarm.docker_command(1)[0]).resolve()
    return ", ".join([*(f'"{path}:{path}:ro"' for path in folders), f'"{docker}:/docker:ro"'])


def test_the_tools_of_a_stack_see_the_swarm_also_after_a_restart_of_swarmd(swarm, tmp_path):
    import_traefik(swarm, tmp_path, [1])
    file = tmp_path / "stack.yml"
    file.write_text(_STACK.format(traefik=TRAEFIK_IMAGE, programs=_list_programs(swarm)))
    (tmp_path / "update").write_text(_UPDATE)
    deploy = ("stack", "deploy", "--detach", "--resolve-image=never", "-c", str(file), "edge")

    def fetch(target):
        argv = ["curl", "-s", "-m", "10", "-H", "Host: app.example.com", f"{swarm.ip(1)}{target}"]
        return swarm.lab.run(swarm.host(4), argv, is_checked=False).strip()

    def run_in_updater(number, *argv):
        (task,) = (task for task in swarm.running("edge_updater") if task.place == number)
        return swarm.engine_docker(number, "exec", task.container_id, *argv).strip()

    def list_problems():
        return [
            problem for problem in swarm.get(1, "/swarmd/problems") if problem["Kind"] == "socket"
        ]

    swarm.docker(1, *deploy)
    tools = (swarm.settled("edge_traefik", 1), swarm.settled("edge_updater", 3))
    swarm.eventually("Traefik has the route", lambda: fetch("/") == "version 1")
    info = ("/docker", "info", "--format={{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}")
    states = [run_in_updater(number, *info) for number in (1, 2, 3)]
    assert states == ["active true", "active false", "inactive false"]
    assert run_in_updater(2, "/docker", "info", "--format={{.Name}}") == swarm.host(2)
    (problem,) = list_problems()
    assert f"systemd does not hold swarmd's socket on {swarm.host(3)}," in problem["Cause"]
    spec = json.loads(swarm.docker(1, "service", "inspect", "edge_traefik"))[0]["Spec"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] == "/var/run/docker.sock"

    swarm.docker(1, *deploy)
    swarm.daemons[1].end(signal.SIGKILL)
    swarm.start(1)
    swarm.eventually("the script runs", lambda: bool(run_in_updater(1, "sh", "/update", "2")))
    swarm.eventually("Traefik follows the update", lambda: fetch("/") == "version 2")
    assert (swarm.running("edge_traefik"), swarm.running("edge_updater")) == tools

    # As after `systemctl stop swarmd.socket swarmd`.
    swarm.daemons[1].end()
    swarm.daemons[1].socket_path.unlink()
    swarm.start(1)
    remedy = "swarmd service update --force edge_traefik"
    swarm.eventually("status tells", lambda: remedy in [p["Command"] for p in list_problems()])
    swarmd(swarm, *remedy.split()[1:])
    assert remedy not in [problem["Command"] for problem in list_problems()]
    swarm.eventually("Traefik has the route again", lambda: fetch("/") == "version 2")


def test_a_tool_of_a_project_finds_its_container_and_listens_on_its_host_name(swarm, tmp_path):
    """The first address of that name must be the one to which published ports lead."""
    file = tmp_path / "compose.yaml"
    file.write_text(_PROJECT.format(programs=_list_programs(swarm)))
    swarmd(swarm, "up", "-d", "-p", "logs", "-f", str(file), "--node", swarm.host(1))
    (task,) = swarm.settled("logs_viewer", 1)
    script = (
        '/docker inspect --format={{.Id}} "$(hostname)"; '
        "/docker info --format={{.Swarm.LocalNodeState}}"
    )
    answers = swarm.engine_docker(1, "exec", task.container_id, "sh", "-c", script)
    assert answers.split() == [task.container_id, "inactive"]
    swarm.eventually("it answers", lambda: swarm.asked(4, swarm.ip(2), 8080) == "mine")
