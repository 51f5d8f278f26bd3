"""What breaks, breaks for real: daemons, hosts and engines end, and the swarm converges again.

Deadlines are about ten times what is expected: these tests say what must happen, not how fast.
"""

import signal
from collections.abc import Iterator
from functools import partial

import pytest

from tests.real.swarm import SLEEP, RealSwarm
from tools.lab.waits import Promised

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

#: From a host's death until its tasks run elsewhere.
REPLACED_S = Promised(40)
#: Sockets of a daemon, many times over: what leaks grows with each end of a peer.
MOST_DESCRIPTORS = 150


@pytest.fixture(autouse=True)
def _unharmed(swarm: RealSwarm) -> Iterator[None]:
    """No daemon meets an exception that it did not expect, or keeps the sockets of dead peers."""
    daemons = swarm.daemons.values()
    seen = [len(daemon.log_path.read_text()) for daemon in daemons]
    yield
    for daemon, start in zip(daemons, seen, strict=True):
        _, _, trace = daemon.log_path.read_text()[start:].partition("Traceback")
        assert not trace, f"{daemon.host}\n{trace[:3000]}"
        assert daemon.descriptors() < MOST_DESCRIPTORS, daemon.host


def test_a_workers_daemon_is_killed_and_back_and_no_container_notices(swarm: RealSwarm) -> None:
    """An upgrade of swarmd, or the kernel's out-of-memory killer."""
    _create(swarm, 6)
    before = swarm.settled("sleeper", 6)
    started = swarm.containers("sleeper")
    swarm.daemons[3].end(signal.SIGKILL)
    swarm.start(3)
    # Only a worker that has a session again takes part in this.
    swarm.docker(1, "service", "scale", "--detach", "sleeper=12")
    after = swarm.settled("sleeper", 12)
    assert sum(task.place == 3 for task in after) == 4
    assert set(before) < set(after), "no task has moved"
    assert started.items() < swarm.containers("sleeper").items(), "no container has restarted"
    assert len(_all_tasks(swarm)) == 12, "no task was replaced on the way"


def test_a_host_loses_its_power_and_its_tasks_run_elsewhere(swarm: RealSwarm) -> None:
    _create(swarm, 6)
    before = swarm.settled("sleeper", 6)
    staying = {task for task in before if task.place != 3}
    assert len(staying) == 4
    swarm.lab.poweroff(swarm.host(3))

    swarm.eventually("its tasks run elsewhere", partial(_is_replaced, swarm), REPLACED_S)
    after = swarm.settled("sleeper", 6)
    assert staying <= set(after), "the others go on"
    assert _state(swarm, 1, 3) == "Down"

    swarm.lab.poweron(swarm.host(3))
    swarm.start(3)
    swarm.eventually("it is back", lambda: _state(swarm, 1, 3) == "Ready")
    assert swarm.settled("sleeper", 6) == after, "nothing moves because it is back"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_engine_stops_and_starts_under_its_swarmd(
    swarm: RealSwarm, number: signal.Signals
) -> None:
    """An upgrade of the engine, or its crash."""
    _create(swarm, 6)
    before = swarm.settled("sleeper", 6)
    daemon = swarm.daemons[3].pid()
    swarm.lab.stop_engine(swarm.host(3), number)
    swarm.lab.start_engine(swarm.host(3))
    swarm.docker(1, "service", "scale", "--detach", "sleeper=7")
    after = swarm.settled("sleeper", 7)
    staying = {task for task in before if task.place != 3}
    assert staying <= set(after), "other hosts notice nothing"
    assert swarm.daemons[3].pid() == daemon, "swarmd goes on"
    # The node is of use: what is created for it alone runs.
    here = ("--constraint", f"node.hostname=={swarm.host(3)}")
    swarm.docker(1, "service", "create", "--name", "here", "--detach", *here, *SLEEP)
    assert [task.place for task in swarm.settled("here", 1)] == [3]


def test_an_engine_that_stays_away_loses_its_tasks_and_comes_back_without_them(
    swarm: RealSwarm,
) -> None:
    """A crash that is found in the morning: the containers lived on, and nobody could stop them."""
    _create(swarm, 6)
    before = swarm.settled("sleeper", 6)
    daemon = swarm.daemons[3].pid()
    swarm.lab.stop_engine(swarm.host(3), signal.SIGKILL)
    swarm.eventually("the node is down", lambda: _state(swarm, 1, 3) == "Down", REPLACED_S)
    swarm.eventually("its tasks run elsewhere", partial(_is_replaced, swarm), REPLACED_S)
    after = swarm.running("sleeper")
    assert {task for task in before if task.place != 3} <= set(after), "the others go on"
    # A record while it is away, for it alone: it is waited for.
    here = ("--constraint", f"node.hostname=={swarm.host(3)}")
    swarm.docker(1, "service", "create", "--name", "here", "--detach", *here, *SLEEP)

    swarm.lab.start_engine(swarm.host(3))
    swarm.eventually("the node is back", lambda: _state(swarm, 1, 3) == "Ready")
    assert [task.place for task in swarm.settled("here", 1)] == [3]
    assert swarm.settled("sleeper", 6) == after, "nothing moves back, and nothing old runs on"
    assert swarm.daemons[3].pid() == daemon, "swarmd goes on"


def _create(swarm: RealSwarm, replicas: int) -> None:
    create = ("service", "create", "--detach", "--name", "sleeper")
    swarm.docker(1, *create, "--replicas", str(replicas), *SLEEP)


def _is_replaced(swarm: RealSwarm) -> bool:
    """Whether all six tasks run, and none of them on the third host."""
    running = swarm.running("sleeper")
    return len(running) == 6 and all(task.place != 3 for task in running)


def _state(swarm: RealSwarm, number: int, of: int) -> str:
    return swarm.node_states(number)[swarm.host(of)]


def _all_tasks(swarm: RealSwarm) -> list[dict[str, object]]:
    return swarm.get(1, "/tasks")
