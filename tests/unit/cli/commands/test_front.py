"""Docker's socket changes hands: whose its name is in every order of events, and what users are told."""

import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from swarmd.cli.commands.front import _write, holders, remarks, way_in
from swarmd.cli.commands.front_units import DROP_INS, SCRIPT, SOCKET, script, units
from swarmd.cli.main import run
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli

#: As systemd answers when the front socket is there and Docker's unit has these commands.
_SYSTEMCTL = """\
#!/bin/sh
case "$*" in
*is-active*) exit {is_active} ;;
*is-enabled*) exit {is_enabled} ;;
*) printf '%s' '{commands}' ;;
esac
"""
_OWN = (
    "ExecStartPost={ path=/bin/sh ; argv[]=/bin/sh /etc/systemd/system/swarmd-front.sh began ; }\n"
)
_OTHER = "ExecStartPost={ path=/usr/bin/docker ; argv[]=/usr/bin/docker network create lan ; }\n"


class Host:
    """A folder as /run, with real sockets, and who answers on Docker's."""

    def __init__(self, folder: Path, sockets: ExitStack) -> None:
        self.run = folder / "run"
        self.bin = folder / "bin"
        self._sockets = sockets
        for made in (self.run, self.bin):
            made.mkdir()
        (folder / "script").write_text(script(str(self.run)))
        self._script = folder / "script"
        self.systemd_says()

    def systemd_says(
        self, *, is_active: int = 0, is_enabled: int = 0, commands: str = _OWN
    ) -> None:
        """What `systemctl` answers from now on."""
        program = self.bin / "systemctl"
        said = {"is_active": is_active, "is_enabled": is_enabled, "commands": commands}
        program.write_text(_SYSTEMCTL.format_map(said))
        program.chmod(0o755)

    def bind(self, name: str) -> Callable[[], bool]:
        """A new socket there, as systemd and dockerd make one; whether it is Docker's now."""
        path = self.run / name
        path.unlink(missing_ok=True)
        listener = self._sockets.enter_context(socket.socket(socket.AF_UNIX))
        listener.bind(str(path))
        listener.listen()
        listener.setblocking(False)

        def answers() -> bool:
            with socket.socket(socket.AF_UNIX) as client:
                client.connect(str(self.run / "docker.sock"))
                try:
                    listener.accept()[0].close()
                except BlockingIOError:
                    return False
                return True

        return answers

    def told(self, word: str = "") -> None:
        """The script has run."""
        path = f"{self.bin}:{os.environ['PATH']}"
        subprocess.run(["/bin/sh", self._script, word], env={"PATH": path}, check=True)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    with ExitStack() as sockets:
        yield Host(tmp_path, sockets)


def test_dockers_socket_is_swarmds_while_it_serves(host: Host) -> None:
    engine = host.bind("docker.sock")
    swarmd = host.bind("docker-swarmd.sock")
    (host.run / "docker.sock").chmod(0o640)
    host.told("ends")
    assert engine()
    host.told("serves")
    assert swarmd()
    assert (host.run / "docker.sock").stat().st_mode & 0o777 == 0o640
    host.told("serves")
    assert swarmd()
    host.told("ends")
    assert engine()
    host.told("ends")
    assert engine()


def test_an_engine_that_has_bound_its_socket_anew_is_found_by_both_names(host: Host) -> None:
    """After a failure, with another package, or because it makes the socket itself."""
    host.bind("docker.sock")
    swarmd = host.bind("docker-swarmd.sock")
    host.told("ends")
    host.told("serves")
    engine = host.bind("docker.sock")
    host.told("began")
    assert swarmd()
    host.told("ends")
    assert engine()


def test_an_engine_that_begins_anew_while_swarmd_is_down_keeps_its_name(host: Host) -> None:
    host.bind("docker.sock")
    host.bind("docker-swarmd.sock")
    host.told("ends")
    engine = host.bind("docker.sock")
    host.told("ends")
    assert engine()


def test_an_engine_that_took_its_socket_away_gets_it_back(host: Host) -> None:
    """As dockerd does at its end when it made the socket itself."""
    host.bind("docker.sock")
    swarmd = host.bind("docker-swarmd.sock")
    host.told("serves")
    (host.run / "docker.sock").unlink()
    host.told("began")
    assert swarmd()
    engine = host.bind("docker.sock")
    host.told("ends")
    assert engine()


def test_containers_that_an_engine_starts_by_itself_find_the_socket_of_swarmd(host: Host) -> None:
    engine = host.bind("docker.sock")
    swarmd = host.bind("docker-swarmd.sock")
    host.told("begins")
    assert swarmd()
    host.told("began")
    assert engine()


@pytest.mark.parametrize(
    "says",
    [{"is_active": 3}, {"is_enabled": 1}, {"commands": _OWN + _OTHER}],
    ids=["swarmd has no socket", "swarmd will not start", "the engine's unit waits for an answer"],
)
def test_they_find_the_engines_where_nobody_could_answer(host: Host, says: dict[str, int]) -> None:
    engine = host.bind("docker.sock")
    host.bind("docker-swarmd.sock")
    host.systemd_says(**says)  # type: ignore[arg-type]  # names and values belong together
    host.told("begins")
    assert engine()


def test_each_unit_is_written_after_what_it_needs() -> None:
    names = list(units("/etc/systemd/system", "/proxy"))
    assert names[:2] == [SCRIPT, SOCKET]
    assert names[-3:] == list(DROP_INS)


def test_containers_with_dockers_socket_are_named() -> None:
    def one(name: str, *sources: str) -> dict[str, object]:
        return {"Names": [f"/{name}"], "Mounts": [{"Source": source} for source in sources]}

    listed = [
        one("traefik", "/srv", "/var/run/docker.sock"),
        one("site", "/srv"),
        one("portainer", "/run/docker.sock"),
        {"Names": ["/volume"], "Mounts": [{"Name": "data"}]},
    ]
    assert holders(listed) == ["portainer", "traefik"]


@pytest.fixture
def docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A docker command that writes down what it was told, and knows no context."""
    program = tmp_path / "bin/docker"
    log = tmp_path / "log"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\necho "$*" >>{log}\n[ "$2" != inspect ]\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(program.parent), prepend=":")
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "SUDO_USER"):
        monkeypatch.delenv(name, raising=False)
    return log


def test_a_context_is_chosen_when_swarmd_answers(docker: Path, cli: Cli) -> None:
    cli.answers({"GET /version": {}})
    done = cli("context")
    assert (done.code, "`docker context use default` undoes it" in done.out) == (0, True)
    assert docker.read_text().splitlines()[1:] == [
        f"context create swarmd --docker host={cli.canned.host}",
        "context use swarmd",
    ]


@pytest.mark.usefixtures("docker")
def test_a_context_of_an_old_engine_comes_with_its_version(cli: Cli) -> None:
    cli.answers({"GET /version": {}, "GET /_ping": Answer(b"OK", api_version="1.41")})
    warning = cli("context").err
    assert "`export DOCKER_API_VERSION=1.41`" in warning
    assert "`unset DOCKER_API_VERSION`" in warning


def test_no_context_is_chosen_that_leads_nowhere(
    docker: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["-H", f"unix://{tmp_path}/none.sock", "context"]) == 1
    assert "Cannot connect to the swarmd daemon" in capsys.readouterr().err
    assert not docker.exists()


def test_who_may_not_use_the_socket_is_told_what_helps() -> None:
    assert "`usermod -aG docker ann`" in way_in("/run/swarmd.sock", "docker", "ann")
    assert "`sudo swarmd context`" in way_in("/run/swarmd.sock", "root", "ann")


def test_a_context_that_is_anothers_or_unused_is_told() -> None:
    assert remarks({"SUDO_USER": "ann"}, "ann") == []
    assert "without sudo" in remarks({"SUDO_USER": "ann"}, "root")[0]
    told = remarks({"DOCKER_HOST": "tcp://192.0.2.1", "DOCKER_CONTEXT": "far"}, "ann")
    assert [line.split()[0] for line in told] == ["DOCKER_HOST", "DOCKER_CONTEXT"]


@pytest.mark.parametrize("is_there", [False, True])
def test_no_other_user_can_take_the_lock(host: Host, is_there: bool) -> None:
    """Whoever can read the file can lock it, and then neither the engine nor swarmd starts."""
    lock = host.run / "docker-swarmd.lock"
    if is_there:
        lock.touch(0o644)
    host.told("ends")
    assert lock.stat().st_mode & 0o777 == 0o600


def test_only_root_can_change_what_systemd_runs(tmp_path: Path) -> None:
    file = tmp_path / DROP_INS[0]
    before = os.umask(0)
    try:
        _write(file, "")
    finally:
        os.umask(before)
    assert [one.stat().st_mode & 0o777 for one in (file, file.parent)] == [0o644, 0o755]
