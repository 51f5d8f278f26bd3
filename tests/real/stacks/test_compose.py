"""Dependencies, shared networks and volumes, and host access of a Compose file on real hosts."""

import pytest

from tests.real.api.helpers.swarmd_command import ran, swarmd
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real

DEPLOY = ("stack", "deploy", "--resolve-image", "never", "-c", "-")
HEAD = """
version: "2.4"
x-base: &base {image: busybox, command: sleep 1000, stop_signal: SIGKILL}
services:
"""
ORDERED = """
  db:
    <<: *base
    healthcheck: {test: test -e /ready, interval: 300ms, retries: 1000}
  eager: {<<: *base, depends_on: [db]}
  migrate: {<<: *base, command: "true", depends_on: {db: {condition: service_healthy}}}
  app: {<<: *base, depends_on: {migrate: {condition: service_completed_successfully}}}
"""
SHARING = """
  data:
    <<: *base
    command: sh -c "echo hello > /www/index.html"
    volumes: [/www]
    environment: ["constraint:node==HOST"]
  vpn: {<<: *base, devices: ["/dev/zero:/dev/given"], ports: ["8471:80"], gpus: all}
  site:
    <<: *base
    command: httpd -f -h /www
    network_mode: service:vpn
    volumes_from: ["data:ro"]
    privileged: true
"""


@pytest.fixture(scope="module")
def formed(hosts: RealSwarm) -> RealSwarm:
    """Only the third node allows host access."""
    hosts.reset()
    hosts.daemons[3].flags = ("--allow", "privileged", "--allow", "device=/dev/zero")
    hosts.form(managers=1)
    return hosts


def test_services_start_when_their_conditions_are_met(swarm: RealSwarm) -> None:
    plan = ran(swarm, "stack", "plan", *DEPLOY[2:], "s", data=HEAD + ORDERED).stdout
    assert "s_migrate.1 starts on" in plan
    assert "s_app.1 starts on" in plan
    swarmd(swarm, *DEPLOY, "s", data=HEAD + ORDERED)
    swarm.settled("s_eager", 1)
    swarm.docker(1, "service", "update", "-d", "--env-add", "A=1", "s_app")
    assert "waiting for s_db to be healthy" in swarm.docker(
        1, "service", "ps", "--no-trunc", "s_migrate"
    )
    assert "waiting for s_migrate to complete" in swarmd(swarm, "service", "explain", "s_app")
    for number in swarm.numbers:
        for container in swarm.containers("s_db", [number]):
            swarm.engine_docker(number, "exec", container, "touch", "/ready")
    swarmd(swarm, *DEPLOY, "--detach=false", "s", data=HEAD + ORDERED)
    swarm.settled("s_app", 1)
    assert len(swarm.docker(1, "service", "ps", "-q", "s_migrate").split()) == 1


def test_a_sidecar_follows_its_partner_with_volumes_and_host_access(swarm: RealSwarm) -> None:
    done = ran(swarm, *DEPLOY, "p", data=HEAD + SHARING.replace("HOST", swarm.host(3)))
    assert done.returncode == 0, done.stderr
    assert "gpus (unsupported): no node allows it" in done.stderr
    (first,) = swarm.settled("p_site", 1)
    swarm.docker(1, "service", "update", "-d", "--label-add", "a=b", "p_site")
    swarm.docker(1, "service", "update", "-d", "--force", "p_vpn")
    swarm.eventually("the sidecar is replaced", lambda: first not in swarm.running("p_site"))
    (site,) = swarm.settled("p_site", 1)
    (vpn,) = swarm.settled("p_vpn", 1)
    swarm.eventually("it serves", lambda: "hello" in swarm.asked(4, swarm.ip(1), 8471))
    swarm.engine_docker(3, "exec", vpn.container_id, "test", "-c", "/dev/given")
    script = "! touch /www/x && mount -t tmpfs none /www && nslookup -type=a site."
    swarm.engine_docker(3, "exec", site.container_id, "sh", "-c", script)


def test_the_docker_cli_can_use_swarmd_s_constraints(swarm: RealSwarm) -> None:
    rules = ("--constraint", "node.role UNIQUE", "--constraint", "node.hostname LIKE .*[13]")
    create = ("service", "create", "-d", "--no-resolve-image", "--stop-signal", "SIGKILL")
    swarm.docker(1, *create, "--name", "web", "--replicas", "3", *rules, "busybox", "sleep", "1000")
    assert {task.place for task in swarm.settled("web", 2)} == {1, 3}
    assert "node.role UNIQUE not satisfied" in swarmd(swarm, "service", "explain", "web")
