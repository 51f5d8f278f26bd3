"""The helpers of `test_following` that other tests use too."""

import json

import pytest

from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from tests.advice import terminal
from tests.unit.daemon.swarm import Swarm

HOST = "registry.test"
TAG = f"{HOST}/app:1"
RECEIVER = "json://ops.test"
PROJECT = {
    "name": "blog",
    "services": {"web": {"image": TAG, "deploy": {"labels": {"swarmd.follow-image": "* * * * *"}}}},
}


class Site:
    def __init__(self, user):
        self.user = user
        self.swarm = user.swarm
        self.world = user.swarm.world
        self.registry = self.world.registry
        self.manager = self.swarm.first
        self.first_digest = self.registry.push(TAG)
        for machine in self.world.machines:
            machine.engine.missed_events = 0

    def run(self, command, typed=""):
        ran = self.user.run(self.manager, f"swarmd {command}", typed)
        assert ran.code == 0 or command == "status", ran
        return ran.out + ran.err

    def create(self, flags="", name="web", tag=TAG):
        self.run(f"service create -d --name {name} --follow-image '* * * * *' {flags} {tag}")
        self.user.wait(12)

    def pass_check(self, then_s=35):
        self.user.wait(60 - self.swarm.loop.now % 60 + then_s)

    def release(self, **kind):
        digest = self.registry.push(TAG, **kind)
        self.pass_check()
        return digest

    def digest(self, name="web"):
        view = self.manager.daemon.view()
        return view.current(view.service_named(name)).image_digest

    def list_running(self):
        containers = (
            c for machine in self.world.machines for c in machine.engine.containers.values()
        )
        return {c.image.partition("@")[2] for c in containers if c.status == "running"}

    def list_messages(self):
        return [message.title for _, message in self.world.notifier.received.get(RECEIVER, ())]

    def set_up_backups(self):
        self.swarm.loop.run_until_complete(set_up_backups(Client(self.world), self.manager))

    def add_managers(self):
        self.swarm.loop.run_until_complete(self.swarm.of_managers())

    def lose_leader(self):
        self.swarm.loop.call_soon(self.world.kill, self.manager)
        self.manager = self.swarm.second


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    (tmp_path / "compose.yml").write_text(json.dumps(PROJECT))
    swarm = Swarm()
    try:
        swarm.loop.run_until_complete(swarm.found())
        with terminal(swarm) as user:
            user.ok(swarm.first, f"swarmd notify add ops {RECEIVER}")
            yield Site(user)
        assert not swarm.world.violations
    finally:
        swarm.end()
