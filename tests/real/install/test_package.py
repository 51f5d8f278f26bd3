"""The package that `make package` built, on hosts with systemd: installed, upgraded, removed, refused."""

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.agent.task import VACATED
from tests.real.booted import ADDRESS, Booted, FailedError, booted
from tests.real.install.helpers.package import (
    SLEEP,
    container,
    form_swarm,
    install,
    later,
    nodes,
    running,
    write,
)
from tests.real.packages import newest
from tests.real.swarm import BRIEFLY, WEB
from tests.real.versions import FIRST, SOURCE, unpacked
from tests.repository import commit

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

#: What the first README had its readers install: the unit, and a link to a command of Python's.
UNIT = """\
[Unit]
Wants=docker.service network-online.target
After=docker.service network-online.target
[Service]
Type=exec
ExecStart=/usr/local/bin/swarmd daemon
Restart=on-failure
RestartSec=2
StateDirectory=swarmd
StateDirectoryMode=0700
[Install]
WantedBy=multi-user.target
"""
COMMAND = """\
#!/bin/sh
PYTHONPATH=/given exec /python/bin/python -P -m swarmd "$@"
"""
FLAGS = """\
[Service]
ExecStart=
ExecStart=/usr/local/bin/swarmd daemon --log-level debug
"""
#: It needs 25 seconds after its stop signal, and begins anew at a second one.
WORKER = """
trap 'echo signal >>/log/worker; left=25' TERM; left=-1
until [ $left = 0 ]; do sleep 1 & wait; [ $left = -1 ] || left=$((left - 1)); done
echo finished >>/log/worker
"""
#: Less than the worker needs, as in swarmd's own unit.  Usually it is 90 seconds.
IMPATIENT_ENGINE = "[Service]\nTimeoutStopSec=20\n"
SLOW_RESTART = "/run/systemd/system/swarmd.service.d/slow.conf"
#: Asks for each name from one socket, as nginx does.  It fails unless the last name has an address.
ASK_FROM_ONE_SOCKET = """
import socket, struct, sys
asking = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
asking.settimeout(5)
for number, name in enumerate(sys.argv[1:], 1):
    labels = bytes([len(name)]) + name.encode() + bytes(1)
    question = struct.pack("!6H", number, 256, 1, 0, 0, 0) + labels + struct.pack("!2H", 1, 1)
    asking.sendto(question, ("127.0.0.11", 53))
answer = b""
while answer[:2] != question[:2]:
    answer = asking.recv(4096)
sys.exit(answer[6:8] == bytes(2))
"""


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Booted]:
    """With the package in /given."""
    with booted(tmp_path / "host") as made:
        (made.given / "swarmd.deb").write_bytes(newest().read_bytes())
        yield made


def proxy_unit(host: Booted) -> str:
    """What systemd knows of the units in which swarmd has started HAProxy."""
    return host.run("systemctl", "show", "swarmd-proxy*")


def command_line(host: Booted) -> str:
    pid = host.run("systemctl", "show", "--property=MainPID", "--value", "swarmd").strip()
    words = host.run("cat", f"/proc/{pid}/cmdline").replace("\0", " ").strip()
    return words.removeprefix("/usr/lib/swarmd/bin/python -I ")


def test_an_installation_by_hand_is_taken_over_upgraded_and_removed_under_a_running_container(
    host: Booted, tmp_path: Path
) -> None:
    unpacked(FIRST / SOURCE, host.given)
    write(host, "/opt/swarmd/bin/swarmd", COMMAND)
    host.run("chmod", "+x", "/opt/swarmd/bin/swarmd")
    host.run("ln", "-s", "/opt/swarmd/bin/swarmd", "/usr/local/bin/")
    write(host, "/etc/systemd/system/swarmd.service", UNIT)
    write(host, "/etc/systemd/system/swarmd.service.d/override.conf", FLAGS)
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", "--now", "swarmd")
    form_swarm(host)
    host.run("swarmd", "service", "create", "--detach", "--name", "kept", *SLEEP)
    kept = running(host, "kept")
    known = nodes(host)

    said = install(host)
    assert "moved /etc/systemd/system/swarmd.service aside" in said
    assert "moved /usr/local/bin/swarmd aside" in said
    assert "does not run" not in said
    assert command_line(host) == "/usr/local/bin/swarmd daemon --log-level debug"
    assert host.run("realpath", "/usr/local/bin/swarmd").strip() == "/usr/lib/swarmd/swarmd"
    assert host.run("systemctl", "is-enabled", "swarmd.service", "swarmd.socket").split() == [
        "enabled",
        "enabled",
    ]
    assert nodes(host) == known
    serve = ("--publish", "8080:80", "busybox", "sh", "-c", WEB)
    host.run("swarmd", "service", "create", "--detach", "--name", "new", *serve)
    new = running(host, "new")
    ask = ("curl", "-sfm", "5", "http://[::1]:8080/")
    host.eventually("clients of IPv6 are answered", lambda: host.tried(*ask)[0] == 0)

    # Who has the socket's file keeps the API over restarts and upgrades.
    inode = host.run("stat", "--format=%i", "/run/swarmd.sock")
    host.run("systemctl", "stop", "swarmd")
    assert host.run(*ask), "the relay is no part of swarmd's unit"
    host.run("systemctl", "start", "swarmd")
    assert nodes(host) == known
    # An upgrade that was cut after half of it, and is run again.
    upgrade = later(host, tmp_path)
    host.run("dpkg", "--unpack", upgrade)
    assert "aside" not in install(host, upgrade)
    assert nodes(host) == known
    assert host.run("stat", "--format=%i", "/run/swarmd.sock") == inode
    assert (container(host, "kept"), container(host, "new")) == (kept, new)
    assert host.run(*ask)

    host.run("dpkg", "--remove", "swarmd")
    assert host.tried("sh", "-c", "command -v swarmd")[0] != 0
    assert host.run("ls", "/var/lib/swarmd/node.json")
    said = host.run("dpkg", "--purge", "swarmd")
    assert "did not leave its swarm" in said
    assert host.changed("swarmd") == {"opt/swarmd", "opt/swarmd/bin/swarmd"}
    assert "swarmd" not in host.run("ls", "/run")
    assert (container(host, "kept"), container(host, "new")) == (kept, new)


def test_what_is_in_the_way_is_said_and_nothing_is_changed(host: Booted) -> None:
    def refused() -> str:
        before = host.changed("swarmd")
        with pytest.raises(FailedError) as told:
            install(host)
        assert host.changed("swarmd") == before
        return str(told.value)

    host.run("systemctl", "stop", "docker.socket", "docker.service")
    host.run("mv", "/usr/sbin/dockerd", "/usr/sbin/dockerd.away")
    assert "there is no Docker Engine here" in refused()
    host.run("mv", "/usr/sbin/dockerd.away", "/usr/sbin/dockerd")
    host.run("systemctl", "start", "docker.service")

    unpacked(FIRST / SOURCE, host.given)
    write(host, "/opt/swarmd", COMMAND)
    host.run("systemd-run", "--unit=by-hand", "sh", "/opt/swarmd", "daemon")
    host.eventually("it answers", lambda: host.tried("test", "-S", "/run/swarmd.sock")[0] == 0)
    assert "another swarmd, which systemd did not start, uses /var/lib/swarmd" in refused()
    host.run("systemctl", "stop", "by-hand")

    # Installed it is all the same, and begins when nothing is in the way.
    host.run("docker", "swarm", "init", "--advertise-addr", "127.0.0.1")
    assert "the daemon does not run yet" in install(host)
    status, said = host.tried("swarmd", "swarm", "init", "--advertise-addr", ADDRESS)
    assert (status, "run `docker swarm leave`" in said) == (1, True)
    host.run("docker", "swarm", "leave", "--force")
    form_swarm(host)


def test_flags_in_a_unit_of_ones_own_outlast_the_package_and_other_installations_its_purge(
    host: Booted,
) -> None:
    unpacked(FIRST / SOURCE, host.given)
    write(host, "/usr/local/bin/swarmd", COMMAND)
    host.run("chmod", "+x", "/usr/local/bin/swarmd")
    flags = " daemon --state-dir /data/swarmd --log-level debug"
    write(host, "/etc/systemd/system/swarmd.service", UNIT.replace(" daemon", flags))
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", "--now", "swarmd")
    form_swarm(host)
    known = nodes(host)

    assert "swarmd.service are kept in" in install(host)
    assert command_line(host) == f"/usr/bin/swarmd{flags}"
    assert nodes(host) == known

    # Whose docker command asks swarmd is not left alone with that.
    host.run("useradd", "--create-home", "--groups", "docker", "ann")
    host.run("useradd", "--create-home", "bob")
    host.run("swarmd", "context")
    host.run("su", "--login", "ann", "-c", "swarmd context && docker node ls")
    status, said = host.tried("su", "--login", "bob", "-c", "swarmd context")
    assert (status, "`usermod -aG docker bob`" in said) == (1, True)
    # Nobody keeps root waiting with a pipe.
    host.run("su", "--login", "bob", "-c", "mkdir -p .docker && mkfifo .docker/config.json")
    said = host.run("dpkg", "--remove", "swarmd")
    assert "the docker command of root asks the engine again" in said
    assert "let ann run `docker context use default`" in said
    assert "bob" not in said
    host.run("docker", "ps")

    # Another installation goes on with the state.
    host.run("mv", "/usr/local/bin/swarmd.old", "/usr/local/bin/swarmd")
    host.run("systemd-run", "--unit=by-hand", "/usr/local/bin/swarmd", "daemon")
    form_swarm(host)
    assert "another swarmd, which is not the package's, runs here" in host.run(
        "dpkg", "--purge", "swarmd"
    )
    host.run("systemctl", "restart", "by-hand")
    assert nodes(host) != known
    assert host.run("ls", "/etc/systemd/system/swarmd.service.d").split() == ["00-taken-over.conf"]


class Docker:
    """The docker command of a host, where swarmd is installed and a standalone container runs."""

    def __init__(self, host: Booted) -> None:
        self._host = host
        install(host)
        form_swarm(host)
        host.run("docker", "run", "--detach", "--name", "plain", *SLEEP)

    def sees_swarm(self) -> bool:
        return self._host.tried("docker", "node", "ls")[0] == 0

    def works(self) -> None:
        """With output, which needs a connection of which one half is closed."""
        assert self._host.run("docker", "exec", "plain", "echo", "hello").strip() == "hello"

    def comes_back(self) -> None:
        """To the swarm; Debian's engine had stopped the container with itself."""
        self._host.eventually("docker sees the swarm", self.sees_swarm)
        self._host.run("docker", "start", "plain")
        self.works()


def test_the_docker_command_sees_the_swarm_and_never_loses_its_engine(host: Booted) -> None:
    docker = Docker(host)
    rights = host.run("stat", "--format=%U %G %a", "/var/run/docker.sock")
    host.run("swarmd", "context")
    assert docker.sees_swarm()
    host.run("docker", "context", "use", "default")
    assert not docker.sees_swarm()

    assert "restarted" not in host.run("swarmd", "front", "on")
    docker.comes_back()
    assert host.run("stat", "--format=%U %G %a", "/var/run/docker.sock") == rights
    # Who has the file mounted keeps it.
    inode = host.run("stat", "--format=%i", "/var/run/docker.sock")

    # swarmd stops, cannot start, and is back; who passes connections on may start as often.
    host.run("systemctl", "stop", "swarmd")
    docker.works()
    for _ in range(7):
        host.run("systemctl", "restart", "swarmd-front-engine")
    host.run("mv", "/usr/lib/swarmd/swarmd", "/usr/lib/swarmd/away")
    host.run("systemctl", "start", "--no-block", "swarmd")
    for _ in range(5):
        docker.works()
    host.run("mv", "/usr/lib/swarmd/away", "/usr/lib/swarmd/swarmd")
    docker.comes_back()
    assert host.run("stat", "--format=%i", "/var/run/docker.sock") == inode

    # One that hangs is restarted; usually after a minute.
    write(host, "/run/systemd/system/swarmd.service.d/soon.conf", "[Service]\nWatchdogSec=3\n")
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "restart", "swarmd")
    docker.comes_back()
    host.run("systemctl", "kill", "--signal=STOP", "swarmd")
    docker.comes_back()

    # A container that the engine starts at boot has mounted what the others have.
    mount = "--volume=/var/run/docker.sock:/docker.sock"
    host.run("docker", "run", "--detach", "--name=board", "--restart=always", mount, *SLEEP)
    host.fail()
    host.boot()
    docker.comes_back()
    inode = host.run("stat", "-c%i", "/var/run/docker.sock")
    assert host.run("docker", "exec", "board", "stat", "-c%i", "/docker.sock") == inode

    # Removed, it leaves the engine as it was, and says who has to be told.
    assert "until they are restarted: board" in host.run("dpkg", "--remove", "swarmd")
    assert not docker.sees_swarm()
    docker.works()
    assert host.run("stat", "--format=%U %G %a", "/var/run/docker.sock") == rights
    left = host.run("find", "/run", "-name", "*swarmd*", "-o", "-name", "docker-*").split()
    # Running tasks may have mounted that folder, and a new installation serves in it again.
    assert [name for name in left if not name.endswith("-tasks")] == []
    assert host.run("find", "/etc/systemd/system", "-name", "*front*") == ""


def check_cut_changes(host: Booted, docker: Docker) -> None:
    """`front on` and `front off` are killed, and run again.  In the end it is off."""

    def is_done(word: str) -> bool:
        is_there = host.tried("test", "-e", "/etc/systemd/system/swarmd-front.sh")[0] == 0
        return (docker.sees_swarm(), is_there) == (word == "on", word == "on")

    for after_s in ("1.5", "3"):
        for word in ("on", "off"):
            host.tried("timeout", "--signal=KILL", after_s, "swarmd", "front", word)
            docker.works()
            host.run("swarmd", "front", word)
            host.eventually(f"it is {word}", lambda word=word: is_done(word))  # type: ignore[misc]  # mypy knows no defaults of lambdas
            docker.works()

    # Ctrl-C and a lost terminal cut nothing that has begun.
    drop_in = "/etc/systemd/system/swarmd.service.d/front.conf"
    for word, begun in (("on", f"[ -e {drop_in} ]"), ("off", f"[ ! -e {drop_in} ]")):
        host.run("systemd-run", "--unit=by-hand", "--collect", "swarmd", "front", word)
        host.run("sh", "-c", f"until {begun}; do sleep 0.01; done")
        for signal in ("INT", "HUP"):
            host.tried("systemctl", "kill", f"--signal={signal}", "by-hand")
        docker.works()
        host.eventually(f"it is {word}", lambda word=word: is_done(word))  # type: ignore[misc]  # likewise
        host.eventually(
            "the command has ended", lambda: host.tried("systemctl", "is-active", "by-hand")[0] != 0
        )


def test_the_docker_command_outlives_cut_changes_and_what_becomes_of_the_engines_socket(
    host: Booted,
) -> None:
    docker = Docker(host)
    check_cut_changes(host, docker)
    host.run("swarmd", "front", "on")
    docker.comes_back()
    settings = host.run("cat", "/etc/docker/daemon.json")

    def stays_whole() -> None:
        """Also when swarmd goes, and comes."""
        docker.comes_back()
        host.run("systemctl", "stop", "swarmd")
        docker.works()
        host.run("systemctl", "start", "swarmd")
        docker.comes_back()

    # Stopped and started, as by another package of the engine.
    host.run("systemctl", "stop", "docker.socket", "docker.service")
    host.run("systemctl", "start", "docker")
    stays_whole()

    # A typo, for which systemd gives up on the engine and its socket.
    write(host, "/etc/docker/daemon.json", "{")

    def is_given_up() -> bool:
        host.tried("systemctl", "restart", "docker")
        return host.tried("systemctl", "is-failed", "docker.socket")[0] == 0

    host.eventually("systemd gives up", is_given_up)
    write(host, "/etc/docker/daemon.json", settings)
    host.run("systemctl", "reset-failed", "docker.service", "docker.socket")
    host.run("systemctl", "restart", "docker")
    stays_whole()

    # An engine that makes its socket itself, as Docker's manual has it for one more address.
    hosts = '{"hosts": ["unix:///var/run/docker.sock", "tcp://127.0.0.1:2375"],'
    write(host, "/etc/docker/daemon.json", settings.replace("{", hosts, 1))
    override = "[Service]\nExecStart=\nExecStart=/usr/sbin/dockerd\n"
    write(host, "/etc/systemd/system/docker.service.d/override.conf", override)
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "restart", "docker")
    stays_whole()
    host.run("swarmd", "front", "off")
    docker.works()
    assert not docker.sees_swarm()

    # Where no engine answers nothing is changed.
    host.run("systemctl", "stop", "docker.socket", "docker.service")
    status, said = host.tried("swarmd", "front", "on")
    assert (status, "no engine answers on /run/docker.sock" in said) == (1, True)
    assert host.run("find", "/etc/systemd/system", "-name", "*front*") == ""
    host.run("systemctl", "start", "docker")
    host.run("swarmd", "front", "on")
    stays_whole()
    host.run("systemctl", "restart", "docker")
    stays_whole()


def test_the_archive_runs_a_swarm_on_the_loopback_with_a_small_pool_and_few_open_files(
    host: Booted,
) -> None:
    _, version, architecture = newest().stem.split("_")
    archive = newest().with_name(f"swarmd-{version}-{architecture}.tar.gz")
    host.run("tar", "-C", "/usr/local", "-xzf", "-", data=archive.read_bytes())
    assert host.run("/usr/local/lib/swarmd/restic", "version").startswith("restic ")
    write(
        host, "/etc/systemd/system/swarmd.service.d/few.conf", "[Service]\nLimitNOFILE=1024:4096\n"
    )
    host.run("systemctl", "daemon-reload")
    host.run("systemctl", "enable", "--now", "swarmd.socket", "swarmd")
    host.run("ip", "route", "add", "10.0.0.0/8", "dev", "up0")
    assert "swarm init --default-addr-pool" in host.run("swarmd", "doctor")
    pid = host.run("systemctl", "show", "--property=MainPID", "--value", "swarmd").strip()
    assert host.run("prlimit", f"--pid={pid}", "--nofile", "-oSOFT").split() == ["SOFT", "4096"]

    host.run("swarmd", "swarm", "init", "--advertise-addr=lo", "--default-addr-pool=172.28.0.0/20")
    host.run("swarmd", "network", "create", "own")
    serve = ("--network=own", "--publish=8080:80", "busybox", "sh", "-c", WEB)
    host.run("swarmd", "service", "create", "-d", "--no-resolve-image", "--name=web", *serve)
    ask = ("curl", "-sfm", "2", "http://127.0.0.1:8080/")
    host.eventually("the service answers", lambda: host.tried(*ask)[0] == 0)
    host.run("swarmd", "front", "on")
    listed = ("docker", "ps", "--filter=network=own", "--format={{.Networks}}")
    host.eventually("the network has its user's name", lambda: "own" in host.run(*listed))
    # The swarmd on Docker's socket is not taken for an engine in swarm mode.
    status, said = host.tried("swarmd", "--host=unix:///run/typo.sock", "doctor")
    assert (status, said.startswith("Cannot connect")) == (1, True)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Booted]:
    """The package's swarm of one host, with the network `own`.  Its tests leave their services."""
    with booted(tmp_path_factory.mktemp("package") / "node") as host:
        (host.given / "swarmd.deb").write_bytes(newest().read_bytes())
        by_hand = Path(__file__).parents[3] / "packaging/docker.service.d/swarmd.conf"
        write(host, "/etc/systemd/system/docker.service.d/swarmd.conf", by_hand.read_text())
        write(host, "/etc/systemd/system/docker.service.d/impatient.conf", IMPATIENT_ENGINE)
        install(host)
        form_swarm(host)
        host.run("swarmd", "network", "create", "--attachable", "own")
        yield host


def check_socket(host: Booted) -> None:
    """The task of `tool` has swarmd's socket in the place of Docker's."""
    tool = running(host, "tool").split()[0]
    mounted = host.run("docker", "exec", tool, "stat", "-c%i", "/docker.sock")
    assert mounted == host.run("stat", "-c%i", "/run/swarmd.sock")
    # A task that is not root reaches Docker's socket by its group.
    rights = ("stat", "-c%u:%g %a")
    assert host.run(*rights, "/run/swarmd.sock") == host.run(*rights, "/run/docker.sock")


def test_systemd_has_the_tasks_stopped_in_order_before_the_engine_and_before_the_host(
    node: Booted,
) -> None:
    def vacated() -> int:
        return node.tried("swarmd", "service", "ps", "--no-trunc", "web")[1].count(VACATED)

    flags = ("--name=web", "--network=own", "--route=web.test:80", BRIEFLY)
    node.run("swarmd", "service", "create", *flags, *SLEEP)
    create = ("swarmd", "service", "create", "--detach", "--no-resolve-image")
    mount = "--mount=type=bind,source=/var/run/docker.sock,target=/docker.sock"
    node.run(*create, "--name=tool", mount, *SLEEP)
    slow = ("--stop-grace-period=2m", "--mount=type=bind,source=/var/log,target=/log")
    node.run(*create, "--name=worker", "--mode=global", *slow, "busybox", "sh", "-c", WORKER)
    services = ("web", "tool", "worker")
    first = {name: running(node, name) for name in services}
    check_socket(node)

    node.eventually("the proxy runs", lambda: "SubState=running" in proxy_unit(node))
    node.run("systemctl", "stop", "swarmd")
    for setting in ("SubState=running", "MemorySwapMax=0", "Before=.*swarmd.service"):
        assert re.search(setting, proxy_unit(node))
    web = first["web"].split()[0]
    assert "Name:" in node.run("docker", "exec", web, "nslookup", "-type=a", "web")
    node.run("systemctl", "start", "swarmd")
    assert nodes(node)
    assert {name: container(node, name) for name in services} == first
    assert vacated() == 0
    check_socket(node)

    node.run("systemctl", "restart", "docker", timeout_s=240)
    assert node.run("cat", "/var/log/worker").split() == ["signal", "finished"]
    for name in services:
        running(node, name)
    node.eventually("it is reported", lambda: vacated() > 0)
    check_socket(node)

    reported = vacated()
    node.power_off()
    node.boot()
    assert node.run("cat", "/var/log/worker").split() == ["signal", "finished"] * 2
    running(node, "web")
    node.eventually("it is reported", lambda: vacated() > reported)
    check_socket(node)


def test_names_resolve_while_a_crashed_swarmd_waits_for_its_restart(node: Booted) -> None:
    create = ("swarmd", "service", "create", "--detach", "--no-resolve-image")
    node.run(*create, "--name=asker", "--network=own", *SLEEP)
    asker = running(node, "asker").split()[0]
    write(node, SLOW_RESTART, "[Service]\nRestartSec=600\n")
    node.run("systemctl", "daemon-reload")

    def resolves() -> bool:
        lookup = ("docker", "exec", asker, "nslookup", "-type=a", "tasks.asker.")
        return "Name:" in node.tried(*lookup)[1]

    def is_active(unit: str) -> bool:
        return node.tried("systemctl", "is-active", unit)[0] == 0

    node.eventually("the daemon knows the name", resolves)
    time.sleep(3)  # it saves its names at most once a second
    node.run("systemctl", "kill", "--kill-whom=main", "--signal=KILL", "swarmd")
    node.eventually("the standby runs", lambda: is_active("swarmd-resolver"))
    node.eventually("the standby knows the name", resolves)
    assert not is_active("swarmd")
    node.run("rm", SLOW_RESTART)
    node.run("systemctl", "daemon-reload")
    node.run("systemctl", "restart", "swarmd")
    node.eventually("the standby ends", lambda: not is_active("swarmd-resolver"))
    node.eventually("the daemon knows the name again", resolves)
    assert nodes(node)


def test_a_container_that_joins_later_asks_the_engine_and_swarmd_from_one_socket(
    node: Booted,
) -> None:
    create = ("swarmd", "service", "create", "--detach", "--no-resolve-image")
    node.run(*create, "--name=store", "--network=own", *SLEEP)
    node.run("docker", "run", "--detach", "--name=late", "--dns=127.0.0.1", *SLEEP)
    node.run("docker", "-H", "unix:///run/swarmd.sock", "network", "connect", "own", "late")
    pid = node.run("docker", "inspect", "--format={{.State.Pid}}", "late").strip()
    enter = ("nsenter", "--net", f"--target={pid}")
    # The first query stays with the engine, and must not decide where the second goes.
    ask = (*enter, "/python/bin/python", "-c", ASK_FROM_ONE_SOCKET, "unknown", "store")
    node.eventually("the service's name resolves", lambda: node.tried(*ask)[0] == 0)


def test_the_unit_can_confine_a_backup_a_restore_and_a_follower(node: Booted) -> None:
    node.run("mkdir", "/var/store")
    node.run("swarmd", "secret", "create", "store", "-", data=b"a password that is long enough")
    node.run("swarmd", "swarm", "update", "--backup-to=/var/store", "--backup-secret=store")
    flags = ("--sticky", "--backup-mode=live", "--mount=type=volume,source=data,target=/data")
    node.run("swarmd", "service", "create", "--detach", "--name=db", *flags, *SLEEP)
    running(node, "db")
    path = node.run("docker", "volume", "inspect", "--format={{.Mountpoint}}", "data").strip()
    write(node, f"{path}/file", "saved")
    node.run("swarmd", "volume", "backup", "db")
    write(node, f"{path}/file", "spoilt")
    node.run("swarmd", "volume", "restore", "db")
    assert node.run("cat", f"{path}/file") == "saved"
    assert path.removesuffix("/_data") not in node.run("cat", "/proc/1/mounts")
    check_following(node)


def check_following(host: Booted) -> None:
    """The program imports most of `up` only inside the follower's sandbox."""
    web = {"image": SLEEP[0], "command": SLEEP[1:], "volumes": ["./page:/page:ro"]}
    project = json.dumps({"services": {"web": web | {"pull_policy": "never"}}})
    commit(host.given / "site", {"compose.yaml": project, "page": "text"})
    serve = ("git", "daemon", "--listen=127.0.0.1", "--export-all", "--base-path=/given")
    host.run("systemd-run", *serve)
    url = "git://127.0.0.1/site"
    host.eventually("git answers", lambda: host.tried("git", "ls-remote", url)[0] == 0)
    host.run("swarmd", "up", f"--git={url}", "--follow-branch=main", "--grant=managers")
    assert (
        host.run("docker", "exec", running(host, "site_web").split()[0], "cat", "/page") == "text"
    )
