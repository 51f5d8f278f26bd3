"""A stack follows a private repository, with a real git server and registry."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.linux.ca_roots import find_roots
from tests import repository
from tests.advice import find_commands
from tests.real.registry import PASSWORD, USER, outside_registry
from tests.real.sshd import sshd
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm(managers=3)]

PROJECT = """
services:
  web:
    build: .
    image: $IMAGE
    command: sh /start
    stop_signal: SIGKILL
    ports: ["8475:80"]
    volumes: ["./start:/start:ro", "./pages:/pages:rw"]
    deploy:
      update_config: {monitor: 2s}
      placement: {constraints: [node.hostname==$NODE]}
"""
START = "echo {} > /tmp/index.html; exec httpd -f -h /tmp"
OUTSIDE = 4


class Site:
    """The repository, and the stack as seen from a manager that does not lead."""

    def __init__(self, swarm: RealSwarm, folder: Path) -> None:
        self.swarm = swarm
        self.folder = folder
        self.leader = swarm.leader(1)
        self.node = 2 if self.leader == 1 else 1

    def run(self, line: str, status: int | None = 0, stdin: str = "") -> str:
        command = [sys.executable, "-m", "swarmd", "-H", self.swarm.daemons[self.node].url]
        done = subprocess.run(
            [*command, *line.split()], input=stdin, capture_output=True, text=True, check=False
        )
        print(f"$ swarmd {line}\n{done.stdout}{done.stderr}")  # noqa: T201 - for a failure
        assert status in (None, done.returncode)
        return done.stdout + done.stderr

    def get(self, target: str):
        return self.swarm.daemons[self.node].get(f"/swarmd/stacks/site/{target}")

    def push(self, files: dict[str, str], state: str = "") -> str:
        commit = repository.commit(self.folder / "site", files)
        if state:
            self.wait(state, lambda branch: (branch["Commit"], branch["State"]) == (commit, state))
        return f"commit {commit[:12]}"

    def wait(self, what: str, is_so) -> None:
        self.swarm.eventually(what, lambda: bool(is_so(self.get("branch"))), 120)

    def expect(self, page: str) -> None:
        address = self.swarm.ip(self.node)
        self.swarm.eventually(page, lambda: self.swarm.asked(OUTSIDE, address, 8475) == page)

    def containers(self) -> dict[str, str]:
        return self.swarm.containers("site_web", [self.node])

    def publish_image(self, registry: str, tag: str = "latest") -> None:
        image = f"{registry}/site:{tag}"
        config = str(self.folder / "config")
        login = f"login -u {USER} -p {PASSWORD} {registry}"
        for line in (login, f"tag busybox {image}", f"push -q {image}", f"rmi {image}"):
            self.swarm.engine_docker(self.leader, "--config", config, *line.split())

    def name_image(self, registry: str) -> None:
        image = f"{registry}/site"
        self.run(f"registry login -u {USER} --password-stdin {registry}", stdin=PASSWORD)
        self.run("secret create env -", stdin=f"IMAGE={image}\nNODE={self.swarm.host(self.node)}")

    @contextlib.contextmanager
    def serve_https(self):
        """The server has the registry's certificate, which the leader trusts meanwhile."""
        lab = self.swarm.lab
        outside = self.swarm.host(OUTSIDE)
        leader = self.swarm.host(self.leader)
        address = self.swarm.ip(OUTSIDE)
        roots = find_roots()
        with contextlib.ExitStack() as stack, (self.folder / "git.log").open("w") as log:
            lab.run(leader, ["mount", "--bind", str(self.folder / "ca.crt"), roots])
            stack.callback(lab.run, leader, ["umount", "--lazy", roots])
            argv = [sys.executable, "-P", repository.__file__, address, str(self.folder)]
            server = lab.popen(outside, argv, output=log.fileno())
            stack.callback(server.wait)
            stack.callback(server.terminate)
            curl = ["curl", "-sk", "--noproxy", "*", "--retry-connrefused", "--retry", "9"]
            lab.run(outside, [*curl, f"https://{address}/"])
            yield f"https://{address}/site"


def test_a_stack_follows_its_branch(swarm: RealSwarm, tmp_path: Path) -> None:
    site = Site(swarm, tmp_path)
    follow = "up --follow-branch main --follow-interval 2s --env-secret env --git"
    site.push({"compose.yaml": PROJECT, "start": START.format("one"), "pages/about": "text"})
    with outside_registry(swarm, tmp_path) as registry:
        site.publish_image(registry)
        site.name_image(registry)
        site.run("secret create login -", stdin=repository.LOGIN)
        with site.serve_https() as url:
            assert "Follow with --git-secret" in site.run(f"{follow} {url} --grant managers", 1)
            refusal = site.run(f"{follow} {url} --git-secret login --grant managers", 1)
            assert "--grant-add port=8475" in refusal
            commands = [command.removeprefix("swarmd ") for command in find_commands(refusal)]
            for advice in ("token update --", "stack follow --resume"):
                site.run(next(command for command in commands if command.startswith(advice)))
            site.expect("one")
            check_commits(site)
            check_late_image(site, registry)
        before = site.containers()
        site.wait("the server is missed", lambda branch: branch["Error"])
        assert "site cannot follow branch main" in site.run("status", None)
        assert site.containers() == before

        site.run("stack rollback site 1")
        assert "following branch main is suspended" in site.run("status", None)
        site.push({"start": START.format("three")})
        site.expect("one")
        with sshd(swarm, site.node, tmp_path, {"git": "0:0"}):
            key = (tmp_path / "user").read_text() + (tmp_path / "known").read_text()
            site.run("secret create key -", stdin=key)
            grants = " ".join(f"--grant {grant}" for grant in site.get("branch")["Grants"])
            by_ssh = f"{follow} git@{swarm.ip(site.node)}:{tmp_path}/site --git-secret key {grants}"
            assert "add --replace" in site.run(by_ssh, 1)
            site.run(f"{by_ssh} --replace")
            site.expect("three")
            site.wait("it is deployed", lambda branch: branch["State"] == "deployed")
        assert "no longer follows" in site.run("down --volumes -p site")
        assert swarm.get(site.node, "/swarmd/tokens") == []
        site.run("volume rm --force site_dir.pages")
        site.run(f"registry logout {registry}")


def check_commits(site: Site) -> None:
    good = site.push({"start": START.format("two")}, "deployed")
    site.expect("two")
    before = site.containers()
    site.push({"README": "Nothing that runs."}, "deployed")
    site.push({"compose.yaml": PROJECT + "    env_file: /etc/hosts"}, "failed")
    assert "leads out of the repository" in site.get("branch")["Failure"]
    assert site.containers() == before

    bad = site.push({"compose.yaml": PROJECT, "start": "exit 2"}, "failed")
    site.expect("two")
    assert site.run("status", None).count(f"failed, and is taken back ({bad})") == 1
    revisions = [revision for revision in site.get("revisions") if revision["Action"] == "deploy"]
    assert [revision["Message"] for revision in revisions[1:]] == [good, bad]
    assert revisions[-1]["Principals"] == ["git-site(token)@unix"]


def check_late_image(site: Site, registry: str) -> None:
    late = PROJECT.replace("$IMAGE", "$IMAGE:late")
    site.push({"compose.yaml": late, "start": START.format("late")})
    site.wait("the image is missed", lambda branch: "web cannot get" in branch["Error"])
    site.publish_image(registry, "late")
    site.wait("it is deployed", lambda branch: branch["State"] == "deployed")
    site.expect("late")
