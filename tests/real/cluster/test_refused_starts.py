"""A daemon that cannot do its work says what is in the way, ends with a status, and touches nothing.

One swarm on one host serves all tests: each finds it well, and leaves it so.
"""

import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.advice import find_commands
from tests.real.alone import Alone
from tests.real.held import held_port
from tests.real.swarm import DockerError
from tools.lab.lab import Lab
from tools.lab.unix_http import call

pytestmark = pytest.mark.real

#: What an administrator's tool that ends too early leaves of a file.
HALF = 2


@pytest.fixture(scope="module")
def formed(lab: Lab, engine_bin: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Alone]:
    made = Alone(lab, engine_bin / "docker", tmp_path_factory.mktemp("docker"))
    made.form()
    yield made
    made.swarm.power_off()


@pytest.fixture
def alone(formed: Alone) -> Iterator[Alone]:
    """The swarm of one, well before and after."""
    formed.check()
    yield formed
    formed.check()


def test_without_its_engine_it_says_which_and_ends(alone: Alone) -> None:
    """The socket's path is misspelt, or the engine's package is gone."""
    alone.daemon.end()
    before = alone.files()
    ended = alone.tried(engine="unix:///run/no-docker.sock")
    assert ended.status == 1
    assert "unix:///run/no-docker.sock cannot be reached" in ended.log
    assert "Traceback" not in ended.log
    assert alone.files() == before


def test_a_socket_that_another_daemon_serves_is_left_to_it(alone: Alone) -> None:
    ended = alone.tried(state_dir="/run/another")
    assert ended.status == 1
    assert "another daemon answers there; stop it, or choose another socket" in ended.log
    assert alone.daemon.answers()


def test_two_daemons_do_not_share_a_state_directory(alone: Alone) -> None:
    ended = alone.tried(host="unix:///run/second.sock")
    assert ended.status == 1
    assert f"uses {alone.state_dir}: stop it first" in ended.log
    assert "give this one another --state-dir" in ended.log
    assert alone.daemon.answers()


@pytest.mark.parametrize(("protocol", "port"), [("tcp", 2377), ("udp", 7946)])
def test_a_port_that_another_program_has_is_named(alone: Alone, protocol: str, port: int) -> None:
    alone.daemon.end()
    before = alone.files()
    with held_port(alone.lab, alone.host, protocol, port):
        ended = alone.tried()
    assert ended.status == 1
    assert f"cannot listen on {protocol.upper()} 0.0.0.0:{port}" in ended.log
    assert "stop the program that uses the port" in ended.log
    assert "Traceback" not in ended.log
    assert alone.files() == before


def test_a_damaged_journal_is_named_and_left_as_it_is(alone: Alone) -> None:
    """A bad sector in the middle of what was promised: no torn end, which would be cut off."""
    names = {alone.record("before"), alone.record("later")}
    alone.daemon.end(signal.SIGKILL)
    name = alone.journal()
    alone.spoil(name, lambda data: data[:300] + bytes([data[300] ^ 255]) + data[301:])
    before = _raft(alone)
    ended = alone.tried()
    assert ended.status == 1
    assert f"{name}: journal: " in ended.log
    assert "restore a backup instead" in ended.log
    assert "Traceback" not in ended.log
    assert _raft(alone) == before
    alone.mend(name)
    alone.check()
    assert names <= alone.service_names()
    alone.swarm.docker(1, "service", "rm", *names)


def test_half_a_file_of_the_agents_is_made_anew_and_no_container_notices(alone: Alone) -> None:
    """What it held comes from the managers and from the engine."""
    name = "agent/tasks"
    alone.daemon.end(signal.SIGKILL)
    alone.spoil(name, lambda data: data[: len(data) // HALF])
    alone.check()  # the container is the same
    assert (
        f"renamed a state file that could not be read file={name}"
        in alone.daemon.log_path.read_text()
    )
    alone.swarm.eventually("it is written again", lambda: name in alone.files())


def test_beside_an_engine_with_a_swarm_of_its_own_no_node_runs(
    alone: Alone, tmp_path: Path
) -> None:
    """Somebody used the engine's own socket by mistake."""
    alone.daemon.end()
    before = alone.files()
    here = ("--advertise-addr", alone.swarm.ip(1), "--listen-addr", "127.0.0.1:2399")
    alone.swarm.engine_docker(1, "swarm", "init", *here)
    old = ("--name=old", "--replicas=0", "--no-resolve-image", "busybox")
    alone.swarm.engine_docker(1, "service", "create", "--detach", *old)
    try:
        ended = alone.tried()
        take_over, save, *_, leave_last = find_commands(ended.log)
        script = f"cd {tmp_path} && {Path(sys.executable).parent}/{save}"
        alone.lab.run(alone.host, ["sh", "-c", script])
    finally:
        alone.swarm.engine_docker(1, "swarm", "leave", "--force")
    assert (ended.status, leave_last) == (1, "docker swarm leave --force")
    assert take_over.startswith("swarmd node add --take-over ")
    assert "the engine beside swarmd is itself in swarm mode" in ended.log
    assert "  old:" in (tmp_path / "stack.yml").read_text()
    assert alone.files() == before


def test_a_node_of_a_swarm_neither_founds_nor_joins_another(alone: Alone) -> None:
    token = alone.swarm.token("worker")
    for argv in (("init",), ("join", "--token", token, f"{alone.swarm.ip(1)}:2377")):
        with pytest.raises(DockerError, match="This node is already part of a swarm"):
            alone.swarm.docker(1, "swarm", *argv)
    for target in ("/swarm/init", "/swarm/join"):
        assert call(alone.daemon.socket_path, "POST", target).status == 503


def _raft(alone: Alone) -> dict[str, str]:
    """What only raft writes."""
    return {name: digest for name, digest in alone.files().items() if name.startswith("raft/")}
