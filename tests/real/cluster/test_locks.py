"""Locked managers, with the unmodified docker CLI: a restart, the key, and its rotation."""

import json
import signal
import subprocess

import pytest

from tests.real.swarm import SLEEP, DockerError, RealSwarm
from tools.lab.waits import stretch

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def swarm(hosts: RealSwarm) -> RealSwarm:
    """Three managers, locked from the first moment on, and a service on all of them.

    The tests follow one another: the last one ends the lock.
    """
    hosts.reset()
    hosts.start()
    # On a busy machine, a manager stays locked for more than three of the usual periods.
    flags = "--autolock", "--dispatcher-heartbeat", "1m"
    said = hosts.docker(1, "swarm", "init", *flags, "--advertise-addr", hosts.ip(1))
    assert f"\n    {_key(hosts, 1)}\n" in said
    for number in (2, 3):
        hosts.join(number, hosts.token("manager"))
    hosts.docker(1, "service", "create", "-d", "--name", "kept", "--mode", "global", *SLEEP)
    hosts.settled("kept", 3)
    hosts.eventually("all vote", lambda: len(_managers(hosts, 1)) == 3)
    return hosts


def _key(swarm: RealSwarm, number: int) -> str:
    return swarm.docker(number, "swarm", "unlock-key", "-q").strip()


def _managers(swarm: RealSwarm, by: int) -> list[str]:
    form = "{{.Hostname}} {{.ManagerStatus}}"
    lines = swarm.docker(by, "node", "ls", "--format", form).splitlines()
    return [line for line in lines if line.endswith((" Leader", " Reachable"))]


def _state(swarm: RealSwarm, number: int) -> str:
    return swarm.docker(number, "info", "--format", "{{.Swarm.LocalNodeState}}").strip()


def _unlock(swarm: RealSwarm, number: int, key: str) -> str:
    """What `docker swarm unlock` says against it; empty if it has worked."""
    command = swarm.docker_command(number, "swarm", "unlock")
    ran = subprocess.run(
        command, input=f"{key}\n", capture_output=True, text=True, timeout=stretch(60), check=False
    )
    assert bool(ran.stderr) == bool(ran.returncode)
    return ran.stderr


def _kill(swarm: RealSwarm, *numbers: int) -> None:
    for number in numbers:
        swarm.daemons[number].end(signal.SIGKILL)
    swarm.start(*numbers)


def test_a_locked_manager_waits_for_the_newest_key_that_it_knew(swarm: RealSwarm) -> None:
    """Its containers run on; it comes back with what happened meanwhile."""
    started = swarm.containers("kept")
    old = _key(swarm, 2)
    _kill(swarm, 3)
    assert _state(swarm, 3) == "locked"
    for command in (
        ("node", "ls"),
        ("network", "inspect", "ingress"),
        ("network", "connect", "back", "some"),
        ("service", "create", "--network", "back", "image"),
        ("create", "--pull=never", "--network", "back", "image"),
    ):
        with pytest.raises(DockerError, match="Swarm is encrypted and needs to be unlocked"):
            swarm.docker(3, *command)
    with pytest.raises(DockerError, match="No such image"):  # the engine still gets the rest
        swarm.docker(3, "create", "--pull=never", "image")
    swarm.docker(3, "network", "prune", "--force", "--filter", "label=none")
    assert "invalid key provided" in _unlock(swarm, 3, old[:-4] + "AAAA")

    said = swarm.docker(1, "swarm", "unlock-key", "--rotate")
    assert "Successfully rotated manager unlock key." in said
    new = _key(swarm, 2)
    assert new != old
    assert "invalid key provided" in _unlock(swarm, 3, new)
    assert _unlock(swarm, 3, old) == ""
    assert _state(swarm, 3) == "active"
    swarm.eventually("all vote", lambda: len(_managers(swarm, 3)) == 3)
    assert _key(swarm, 3) == new
    assert swarm.containers("kept") == started

    swarm.eventually("its disk asks for the new key", lambda: _asks_for(swarm, 3, new, old))
    assert swarm.containers("kept") == started


def _sealed_keys(swarm: RealSwarm, number: int) -> object:
    file = swarm.lab.host_folder(swarm.host(number)) / "swarmd" / "node.json"
    return json.loads(file.read_text())["sealed"]


def _asks_for(swarm: RealSwarm, number: int, key: str, former: str) -> bool:
    """After a restart; one that has not heard of the key yet gets the former, and hears of it then."""
    _kill(swarm, number)
    if _unlock(swarm, number, key) == "":
        return True
    assert _unlock(swarm, number, former) == ""
    return False


def test_after_a_power_cut_the_swarm_is_back_when_a_majority_is_unlocked(swarm: RealSwarm) -> None:
    key = _key(swarm, 1)
    _kill(swarm, 1, 2, 3)
    assert [_state(swarm, number) for number in (1, 2, 3)] == ["locked"] * 3
    assert _unlock(swarm, 1, key) == ""
    assert _unlock(swarm, 2, key) == ""
    swarm.eventually("two lead on", lambda: len(_managers(swarm, 1)) == 2)
    with pytest.raises(DockerError, match="Swarm is encrypted and locked"):
        swarm.docker(3, "swarm", "leave")
    swarm.docker(3, "swarm", "leave", "--force")
    assert _state(swarm, 3) == "inactive"
    assert not swarm.containers("kept", [3])

    swarm.docker(1, "swarm", "update", "--autolock=false")
    swarm.eventually("its keys are not encrypted", lambda: not _sealed_keys(swarm, 2))
    _kill(swarm, 2)
    assert _state(swarm, 2) != "locked"
    swarm.eventually("both lead on", lambda: len(_managers(swarm, 2)) == 2)
