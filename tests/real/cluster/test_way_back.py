"""Managers that are lost for good, and the way back."""

from pathlib import Path

import pytest

from tests.real.cluster.helpers.way_back import SECRET, furnish, known
from tests.real.runbook import Runbook
from tests.real.swarm import DockerError, RealSwarm

pytestmark = pytest.mark.real

#: Tasks of hosts that are gone run elsewhere; two of three go at once, which is doubted for a while.
REPLACED_S = 150.0


@pytest.fixture
def swarm(hosts: RealSwarm) -> RealSwarm:
    """Hosts without a swarm."""
    hosts.reset()
    return hosts


def test_two_of_three_managers_are_lost_and_the_third_goes_on(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """Services, networks and secrets are there, and no container of a host that lives has restarted."""
    swarm.form(managers=3)
    furnish(swarm, tmp_path)
    swarm.settled("sleeper", 6)
    started = swarm.containers("sleeper", [3])
    assert len(started) == 2
    before = known(swarm, 3)
    for number in (1, 2):
        swarm.lab.poweroff(swarm.host(number))
    with pytest.raises(DockerError):
        swarm.docker(3, "service", "ls")

    runbook = Runbook(swarm, tmp_path)
    said = runbook.follow("Most managers are lost", {"recover": "recover --yes"})
    assert said.count("(node ") == 2, "it says who is taken out"
    assert known(swarm, 3) == before
    assert swarm.containers("sleeper", [3]) == started, "its containers run on"
    swarm.docker(3, "service", "scale", "--detach", "sleeper=7")

    def is_replaced() -> bool:
        running = swarm.running("sleeper", by=3)
        return len(running) == 7 and all(task.place == 3 for task in running)

    swarm.eventually("the tasks of the lost hosts run here", is_replaced, REPLACED_S)
    assert started.items() <= swarm.containers("sleeper", [3]).items()
    # A new container gets the secret: its key was kept.
    (task, *_) = [t for t in swarm.running("sleeper", by=3) if t.container_id not in started]
    shown = swarm.docker(3, "exec", task.container_id, "cat", "/run/secrets/hush")
    assert shown == SECRET

    # The lost ones were not so lost.  Together they would be a majority of the swarm of before.
    for number in (1, 2):
        swarm.lab.poweron(swarm.host(number))
    swarm.start(1, 2)
    swarm.eventually(
        "they are back as workers",
        lambda: (
            set(swarm.node_states(3).values()) == {"Ready"}
            and all(_role(swarm, number) == "false" for number in (1, 2))
        ),
    )
    assert swarm.docker(3, "node", "ls", "--format", "{{.ManagerStatus}}").split() == ["Leader"]
    runbook.follow("Make other nodes managers")
    swarm.eventually("there are three managers again", lambda: _reachable(swarm, 3) == 3)
    swarm.settled("sleeper", 7, by=3)


def _role(swarm: RealSwarm, number: int) -> str:
    return swarm.docker(number, "info", "--format", "{{.Swarm.ControlAvailable}}").strip()


def _reachable(swarm: RealSwarm, number: int) -> int:
    shown = swarm.docker(number, "node", "ls", "--format", "{{.ManagerStatus}}").split()
    return sum(word in ("Leader", "Reachable") for word in shown)
