"""A manager's disk runs full: what is refused is refused in words, and what was acknowledged stays.

The state directory is a small tmpfs; somebody else's file fills it.
"""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.alone import Alone
from tests.real.small_disk import SmallDisk
from tests.real.swarm import DockerError, RealSwarm
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

#: The journal reserves 4 MiB of it at once.
SIZE = "8m"
#: So many services of this size are more than the journal has reserved.
LABEL = "x=" + "y" * 100_000
SERVICES = 30


@pytest.fixture
def alone(lab: Lab, engine_bin: Path, tmp_path: Path) -> Iterator[Alone]:
    """A host that is in no swarm yet."""
    made = Alone(lab, engine_bin / "docker", tmp_path)
    made.swarm.reset()
    yield made
    made.swarm.power_off()


@pytest.fixture
def disk(alone: Alone) -> SmallDisk:
    """A small one, and a swarm of one on it."""
    disk = SmallDisk(alone.lab, alone.host, SIZE)
    alone.form(is_reset=False)
    return disk


def test_a_full_disk_refuses_writes_and_loses_none_and_the_node_recovers_by_itself(
    alone: Alone, disk: SmallDisk
) -> None:
    """A log nobody rotates, on the disk of /var/lib."""
    disk.fill()
    acknowledged = set()
    refused = ""
    for index in range(SERVICES):
        try:
            acknowledged.add(alone.record(f"service{index}", "--label", LABEL))
        except DockerError as error:
            refused = str(error)
    assert acknowledged, "there is room for what is under way"
    assert refused.endswith("free some space there, and it resumes automatically")
    assert acknowledged < alone.service_names(), "it is still read"

    # A daemon that starts on a full disk has everything, and refuses as before.
    alone.daemon.end(signal.SIGKILL)
    alone.daemon.start()
    alone.daemon.await_answer()
    alone.swarm.eventually("it leads again", lambda: acknowledged < alone.service_names())
    with pytest.raises(DockerError, match="state directory of this manager is full"):
        alone.record("refused", "--label", LABEL)

    # The agent's state does not fit either: what may not be done twice waits.
    (container,) = alone.swarm.containers("kept")
    alone.swarm.engine_docker(1, "rm", "-f", container)

    disk.free()
    alone.swarm.awaited("a write is accepted", lambda: alone.record("after"))
    assert alone.swarm.settled("kept", 1), "its task was replaced"
    alone.daemon.end(signal.SIGKILL)
    alone.daemon.start()
    alone.daemon.await_answer()
    wanted = acknowledged | {"kept", "after"}
    alone.swarm.eventually("nothing is lost", lambda: alone.service_names() == wanted)
    assert "Traceback" not in alone.daemon.log_path.read_text()

    # No swarm is founded on a full disk.
    alone.swarm.docker(1, "swarm", "leave", "--force")
    disk.fill()
    with pytest.raises(DockerError, match=r"could not be created: .*No space left on device"):
        alone.swarm.docker(1, "swarm", "init", "--advertise-addr", alone.swarm.ip(1))
    state = alone.swarm.docker(1, "info", "--format", "{{.Swarm.LocalNodeState}}")
    assert state.strip() == "inactive"
    disk.free()
    alone.swarm.docker(1, "swarm", "init", "--advertise-addr", alone.swarm.ip(1))


def test_a_leader_whose_disk_is_full_makes_way_and_catches_up_when_there_is_room(
    lab: Lab, engine_bin: Path, tmp_path: Path
) -> None:
    first = Alone(lab, engine_bin / "docker", tmp_path)
    swarm = RealSwarm(lab, engine_bin / "docker", tmp_path)
    swarm.reset()
    disk = SmallDisk(lab, first.host, SIZE)
    swarm.form(managers=3)
    assert swarm.leader(2) == 1
    disk.fill()
    names = (f"service{index}" for index in range(1000))
    acknowledged = set()

    def write(number: int) -> bool:
        create = ("service", "create", "--detach", "--name", next(names), "--replicas", "0")
        with contextlib.suppress(DockerError):
            swarm.docker(number, *create, "--label", LABEL, "busybox")
            acknowledged.add(create[4])
        return True

    swarm.eventually("another leads", lambda: write(1) and swarm.leader(2) != 1)
    # It follows as long as there is room for what was under way.
    swarm.eventually("it says why it writes nothing", lambda: write(2) and _has_no_room(swarm))
    for number in (1, 2):
        assert acknowledged <= set(_names(swarm, number)), "the leader answers reads for it"
    statuses = ("node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}")
    wanted = f"{first.host} Unreachable"
    swarm.eventually("it is shown", lambda: wanted in swarm.docker(2, *statuses).splitlines())

    disk.free()
    swarm.eventually("it has caught up", lambda: acknowledged <= set(_names(swarm, 1)))
    # One of three may be away: its vote counts again.
    other = next(number for number in (2, 3) if number != swarm.leader(1))
    swarm.daemons[other].end(signal.SIGKILL)
    swarm.awaited("a write with its vote", lambda: first.record("voted"))
    swarm.power_off()


def _names(swarm: RealSwarm, number: int) -> list[str]:
    return swarm.docker(number, "service", "ls", "--format", "{{.Name}}").split()


def _has_no_room(swarm: RealSwarm) -> bool:
    """Whether manager 1 says why it takes no writes."""
    try:
        swarm.docker(1, "service", "rm", "nobody")
    except DockerError as error:
        return str(error).endswith("free some space there, and it resumes automatically")
    return False
