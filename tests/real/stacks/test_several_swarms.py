"""Two swarms of one host each, which a machine outside reaches by name, each with its own token."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.real.api.helpers.manager_failover import SWARMD
from tests.real.shop_load import outside
from tests.real.swarm import RealSwarm

pytestmark = pytest.mark.real

SWARMS = {"staging": 1, "production": 2}
PROJECT = """
name: shop
x-swarmd-swarm: [staging, production]
services:
  web:
    image: busybox
    pull_policy: never
    command: [sh, -c, '${FIRST:-true}; trap exit TERM; sleep 3600 & wait']
    deploy:
      update_config: {monitor: 3s}
      labels: {swarmd.named-ports: "http:80"}
"""


class Laptop:
    def __init__(self, hosts: RealSwarm, folder: Path) -> None:
        self.hosts = hosts
        self.folder = folder

    def run(self, *argv: str, given: str = "", code: int = 0, **variables: str) -> str:
        with outside(self.hosts) as thread:
            done = thread.submit(
                subprocess.run,
                [sys.executable, "-c", SWARMD, *argv],
                env={"XDG_CONFIG_HOME": str(self.folder), **variables},
                cwd=self.folder,
                input=given,
                capture_output=True,
                text=True,
                timeout=120,
            ).result()
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def create_swarm(self, name: str) -> str:
        """Returns its token."""
        number = SWARMS[name]
        address = self.hosts.ip(number)
        root = ("-H", self.hosts.daemons[number].url)
        self.hosts.docker(number, "swarm", "init", "--advertise-addr", address)
        self.run(*root, "swarm", "update", "--api-listen", ":2376")
        rights = ("--role=deploy", "--stack=shop", "--grant=managers")
        token = self.run(*root, "token", "create", *rights, "ci").split()[0]
        self.run("remote", "add", "--token-stdin", name, f"https://{address}", given=token)
        return token


def test_two_swarms_take_a_release_in_order(hosts: RealSwarm, tmp_path: Path) -> None:
    hosts.reset()
    hosts.start(*SWARMS.values())
    (tmp_path / "compose.yaml").write_text(PROJECT)
    laptop = Laptop(hosts, tmp_path)
    staging_token, _ = map(laptop.create_swarm, SWARMS)
    mixed = ("remote", "add", "--token-stdin", "mixed", f"https://{hosts.ip(2)}")
    assert "The token is for another swarm" in laptop.run(*mixed, given=staging_token, code=1)

    watch = hosts.docker_command(1, "events", "--filter=type=task", "--format={{json .}}")
    with subprocess.Popen(watch, stdout=subprocess.PIPE, text=True) as watcher:
        try:
            laptop.run("up", SWARMD_TOKEN=staging_token)
            [staged] = hosts.get(1, "/tasks")
            [released] = hosts.get(2, "/tasks")
            assert staged["Status"]["State"] == released["Status"]["State"] == "running"
            assert staged["Status"]["Timestamp"] < released["CreatedAt"]

            before = hosts.get(2, "/services")[0]["Spec"]
            output = laptop.run("up", code=1, FIRST="exit 3")
            assert "Stopped at staging" in output
            assert "Not touched: production" in output
            assert hosts.get(2, "/services")[0]["Spec"] == before
        finally:
            watcher.terminate()
        events = [json.loads(line)["Actor"]["Attributes"] for line in watcher.stdout]
    assert ("failed", "3") in {(event.get("state.new"), event.get("exitCode")) for event in events}

    # The query passes through the engine's resolver in the container.
    lookup = ("--swarm=production", "exec", "web", "nslookup", "-type=srv", "_http._tcp.tasks.web.")
    assert f"0 1 80 shop_web.1.{released['ID']}.shop_default" in laptop.run(*lookup)

    hosts.lab.poweroff(hosts.host(1))
    output = laptop.run("status", "--all-swarms", code=1)
    assert "staging     UNKNOWN" in output
    assert "production  UNKNOWN" not in output
