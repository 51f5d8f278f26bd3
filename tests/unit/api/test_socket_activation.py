"""Sockets that systemd holds: which are ours, how they are served, and what outlives the daemon."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path

import aiohttp
import pytest

from swarmd.api.socket_activation import (
    FRONT,
    Inherited,
    descriptors,
    find_held_socket,
    take,
    turn_away,
)
from swarmd.errors import StateError
from tests.unit.api.parts import Swarm, serving

#: Takes what it inherits, and tells.
_TOLD = """
import os
from swarmd.api.socket_activation import take
os.environ["LISTEN_PID"] = str(os.getpid())
for one in take(os.environ, os.getpid()):
    print(one.name, one.host, os.get_inheritable(one.listener.fileno()))
print([name for name in os.environ if name.startswith("LISTEN_")])
"""


@pytest.fixture
def held(tmp_path: Path) -> Iterator[Inherited]:
    """As systemd binds it."""
    path = tmp_path / "held.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        listener.setblocking(False)
        yield Inherited("swarmd.socket", f"unix://{path}", listener)


@pytest.mark.parametrize(
    ("environment", "names"),
    [
        ({}, {}),
        ({"LISTEN_PID": "8", "LISTEN_FDS": "1"}, {}),
        ({"LISTEN_PID": "7", "LISTEN_FDS": "0"}, {}),
        ({"LISTEN_PID": "7", "LISTEN_FDS": "2"}, {3: "", 4: "unknown"}),
        (
            {"LISTEN_PID": "7", "LISTEN_FDS": "2", "LISTEN_FDNAMES": "swarmd.socket:front"},
            {3: "swarmd.socket", 4: "front"},
        ),
    ],
)
def test_descriptors_have_names_and_are_for_one_process(
    environment: Mapping[str, str], names: Mapping[int, str]
) -> None:
    assert descriptors(environment, 7) == names


def test_a_count_that_is_no_number_is_refused() -> None:
    with pytest.raises(StateError, match="LISTEN_FDS=two"):
        descriptors({"LISTEN_PID": "7", "LISTEN_FDS": "two"}, 7)


def test_what_systemd_hands_over_is_taken_once_and_not_handed_on(held: Inherited) -> None:
    names = {"LISTEN_FDS": "1", "LISTEN_FDNAMES": "swarmd.socket"}
    told = subprocess.run(
        [sys.executable, "-c", _TOLD],
        env={**os.environ, **names},
        preexec_fn=lambda: os.dup2(held.listener.fileno(), 3),
        close_fds=False,
        capture_output=True,
        text=True,
        check=True,
    )
    assert told.stdout.splitlines() == [f"swarmd.socket {held.host} False", "[]"]


@pytest.mark.parametrize(
    ("kind", "address", "words"),
    [
        (socket.SOCK_DGRAM, "127.0.0.1", "does not listen for connections"),
        (socket.SOCK_STREAM, "127.0.0.1", "does not listen for connections"),
        (socket.SOCK_STREAM, "0.0.0.0", "anybody who reaches this address would be root here"),
    ],
    ids=["datagrams", "a connection", "open to the world"],
)
def test_a_socket_that_cannot_be_served_is_refused_by_name(
    kind: socket.SocketKind, address: str, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket(socket.AF_INET, kind) as given:
        given.bind((address, 0))
        if address == "0.0.0.0":
            given.listen()
        monkeypatch.setattr(
            "swarmd.api.socket_activation._FIRST_DESCRIPTOR", os.dup(given.fileno())
        )
        environment = {"LISTEN_PID": "7", "LISTEN_FDS": "1", "LISTEN_FDNAMES": "mine"}
        with pytest.raises(StateError, match=words):
            take(environment, 7)


async def test_a_held_socket_is_served_once_and_its_file_outlives_the_server(
    held: Inherited, tmp_path: Path
) -> None:
    file = tmp_path / "held.sock"
    before = file.stat().st_ino
    hosts = [held.host, f"unix://{tmp_path}/../{tmp_path.name}/held.sock", f"unix://{tmp_path}/own"]
    taken = [held._replace(listener=held.listener.dup()) for _ in range(2)]
    for one in taken:  # a daemon, and the next
        async with serving("/none", hosts, Swarm(), held=[one]):
            for path in (file, tmp_path / "own"):
                connector = aiohttp.UnixConnector(str(path))
                async with aiohttp.ClientSession("http://d", connector=connector) as http:
                    assert (await http.get("/nodes")).status == 503
        assert file.stat().st_ino == before
        assert not (tmp_path / "own").exists()


def test_who_waits_for_a_daemon_that_cannot_start_is_told_why(held: Inherited) -> None:
    host = held.host
    code = f"from swarmd.client.http import Client; Client({host!r}).get('/info')"
    with closing(socket.socket(socket.AF_UNIX)) as silent:
        silent.connect(host.removeprefix("unix://"))
        with subprocess.Popen([sys.executable, "-c", code], stderr=subprocess.PIPE) as asking:
            while asking.poll() is None:
                turn_away([held], "the engine is in swarm mode")
            _, said = asking.communicate()
    assert b"Error response from daemon: the engine is in swarm mode" in said


def test_nobody_waits_or_the_server_has_begun(held: Inherited) -> None:
    turn_away([held], "no engine")
    held.listener.close()
    turn_away([held], "no engine")


def test_tasks_get_a_held_file_and_the_fronts_only_if_there_is_no_other(
    held: Inherited, tmp_path: Path
) -> None:
    (tmp_path / "front.sock").touch()
    front = held._replace(name=FRONT, host=f"unix://{tmp_path}/front.sock")
    hosts = ("tcp://127.0.0.1:2375", "unix://\0abstract", f"unix://{tmp_path}/removed.sock")
    useless = [held._replace(host=host) for host in hosts]
    path = tmp_path / "held.sock"
    assert find_held_socket([front, *useless, held]) == (str(path), path.stat().st_ino)
    assert find_held_socket([*useless, front]).path == f"{tmp_path}/front.sock"
    assert find_held_socket(useless) is None
