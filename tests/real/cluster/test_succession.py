"""A set of managers heals itself, on four hosts."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.runbook import Runbook
from tests.real.swarm import RealSwarm
from tools.lab.lab import EngineOptions, Lab

pytestmark = pytest.mark.real

#: A death is doubted, ten seconds of grace pass, a certificate is renewed, a log is caught up with.
HEALED_S = 120.0


@pytest.fixture
def swarm(engine_bin: Path, tmp_path: Path) -> Iterator[RealSwarm]:
    """Three managers and a worker."""
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "test")[:4] + "four")
    lab.destroy()  # what an interrupted run left
    try:
        lab.create(4, engine=EngineOptions(program=str(engine_bin / "dockerd")))
        made = RealSwarm(lab, engine_bin / "docker", tmp_path, nodes=4)
        made.form(managers=3)
        yield made
    finally:
        lab.destroy()


def test_a_worker_on_standby_takes_the_place_of_a_lost_manager(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    runbook = Runbook(swarm, tmp_path)
    swarm.eventually("all vote", lambda: _managers(swarm) == {1, 2, 3})
    runbook.follow("Lost managers are replaced")
    runbook.run(2, "swarmd swarm update --manager-grace 10s", {})
    # This client knows nothing of these settings, and writes back all that it has read.
    swarm.docker(2, "swarm", "update", "--task-history-limit", "4")
    assert "Standby" in runbook.run(2, "swarmd node ls", {})

    began = swarm.docker(2, "info", "--format", "{{.SystemTime}}").strip()
    swarm.lab.poweroff(swarm.host(1))
    swarm.eventually("the fourth host votes", lambda: _managers(swarm) == {2, 3, 4}, HEALED_S)
    now = swarm.docker(2, "info", "--format", "{{.SystemTime}}").strip()
    told = swarm.docker(2, "events", "--since", began, "--until", now, "--filter", "type=node")
    assert f"was lost as a manager, {swarm.host(4)} takes its place" in told
    # Of the three, one may be away again.
    swarm.daemons[3].end()
    swarm.docker(4, "service", "create", "--detach", "--name", "new", "--replicas", "0", "busybox")
    swarm.start(3)

    swarm.lab.poweron(swarm.host(1))
    swarm.start(1)
    swarm.eventually("it is back", lambda: swarm.node_states(2)[swarm.host(1)] == "Ready")
    assert _managers(swarm) == {2, 3, 4}


def _managers(swarm: RealSwarm) -> set[int]:
    """Managers that answer, as the second host shows it."""
    form = "{{.Hostname}} {{.ManagerStatus}}"
    lines = [line.split() for line in swarm.docker(2, "node", "ls", "--format", form).splitlines()]
    names = [line[0] for line in lines if line[1:] in (["Leader"], ["Reachable"])]
    return {int(name.removeprefix(swarm.lab.prefix)) for name in names}
