"""What `node add`, `upgrade` and `reboot` decide, and what a machine without a daemon needs."""

import os
import shutil
import subprocess
import sys
from dataclasses import replace
from ipaddress import ip_network
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from swarmd.cli.commands.hosts import joining, remote, turns
from swarmd.cli.commands.hosts.facts import Facts, Package, facts_of
from swarmd.cli.commands.hosts.finishing import _has_problem
from swarmd.cli.commands.hosts.packages import explain_missing
from swarmd.cli.commands.hosts.packages import is_older as is_older_package
from swarmd.cli.main import run
from swarmd.client import remembered
from swarmd.client.http import Json
from swarmd.client.operations import OPERATIONS
from swarmd.errors import PreconditionError
from swarmd.model.names import LEFT_MESSAGE
from swarmd.wire.errors import HAS_EXPIRED, IS_REMOVED
from tests.unit.cli.commands.helpers.hosts import BARE
from tests.unit.cli.conftest import Cli
from tools.lab.shell import sh

DEB = [Package("1", "amd64")]


@pytest.fixture
def debian_tools() -> None:
    """This machine's dpkg and Perl stand in for those of a host."""
    if not (shutil.which("dpkg") and shutil.which("perl")):
        pytest.fail("no dpkg or no Perl: install your system's packages `dpkg` and `perl`")


def node(name: str, role: str = "manager", *, up: bool = True, leads: bool = False) -> Json:
    standing = {"Leader": leads, "Reachability": "reachable" if up else "unreachable"}
    return {
        "ID": name,
        "Spec": {"Role": role},
        "Status": {"State": "ready" if up else "down", "Addr": "10.0.0.1"},
        "ManagerStatus": standing if role == "manager" else None,
    }


def test_a_survey_is_read_past_a_login_scripts_words() -> None:
    said = "Welcome\nhiswarmd.system=debian 12\nswarmd.swarm=active n1\nswarmd.members=n1 n2\n"
    assert facts_of("h", said) == Facts(
        "h", "debian 12", state="active", node_id="n1", members=("n1", "n2")
    )


def test_a_survey_has_what_a_removed_host_knows() -> None:
    host = facts_of("h", f"swarmd.error={IS_REMOVED}\nswarmd.managers=n1 n2\n")
    assert (host.error, host.managers) == (IS_REMOVED, ("n1", "n2"))


@pytest.mark.parametrize(
    ("differs", "packages", "words"),
    [
        ({}, DEB, ""),
        ({"system": "ubuntu 24.04"}, DEB, ""),
        ({"version": "1"}, [], ""),
        ({"system": "fedora 42", "state": "inactive"}, [], ""),
        ({"state": "active", "node_id": "ours"}, [], ""),
        ({"state": "active", "node_id": "theirs"}, DEB, "another swarm"),
        ({"state": "error", "error": IS_REMOVED}, DEB, "`swarmd -H ssh://h swarm leave --force`"),
        ({"state": "error", "error": HAS_EXPIRED, "managers": ("ours",)}, DEB, "was removed"),
        ({"state": "pending", "managers": ("gone", "ours")}, DEB, "was removed"),
        ({"state": "pending", "managers": ("theirs",)}, DEB, "another swarm"),
        ({"state": "active", "managers": ("ours",)}, DEB, "another swarm"),
        ({"state": "locked"}, DEB, "swarm unlock"),
        ({"has_stored_node": True}, DEB, "systemctl start swarmd"),
        ({"system": "debian 11"}, DEB, "runs debian 11"),
        ({"system": "fedora 42"}, DEB, "with uv"),
        ({"has_systemd": False}, DEB, "with systemd"),
        ({"architecture": "armhf"}, DEB, "amd64 or arm64"),
        ({"architecture": "arm64"}, DEB, "swarmd_VERSION_arm64.deb"),
        ({}, [], "--package"),
        ({"has_docker": False, "engine": ""}, DEB, "--install-engine"),
        ({"engine": ""}, DEB, "systemctl start docker"),
        ({"engine": "active"}, DEB, "docker swarm leave"),
    ],
)
def test_a_host_is_refused_with_the_remedy(
    differs: dict[str, Any], packages: list[Package], words: str
) -> None:
    host = replace(BARE, **differs)
    remedy = explain_missing(host)
    said = joining.refusal(host, ["ours"], packages, installs_engine=False, how_to_get=remedy)
    assert words in said if words else not said


def test_a_host_of_a_docker_swarm_is_told_of_the_take_over_before_leaving() -> None:
    host = replace(BARE, engine="active")
    said = joining.refusal(host, [], DEB, installs_engine=False, how_to_get="")
    assert said.index("swarmd node add --take-over") < said.index("docker swarm leave")


def test_a_host_without_an_engine_is_taken_if_it_may_get_one() -> None:
    host = replace(BARE, has_docker=False, engine="")
    assert not joining.refusal(host, [], DEB, installs_engine=True, how_to_get="")


def test_windows_is_told_to_use_wsl(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    cli.answers({"GET /info": {"Swarm": {"LocalNodeState": "inactive"}}})
    cli("node", "add", "--help")  # imports it
    monkeypatch.setattr("swarmd.client.ssh.sys", SimpleNamespace(platform="win32"))
    monkeypatch.delattr(os, "getuid")
    ran = cli("node", "add", "root@a.invalid", "root@b.invalid")
    assert (ran.code, ran.err.count("run swarmd in WSL")) == (1, 1)


#: An ssh whose host is this machine.  $FORWARDS is the program that forwards: `ln -s`, or one that does nothing.
SSH = """#!/bin/sh
while [ "$1" != -L ]; do shift; done
$FORWARDS "${2#*:}" "${2%%:*}"; shift 4; exec sh -c "$1"
"""


@pytest.mark.slow
@pytest.mark.usefixtures("debian_tools")
@pytest.mark.parametrize("forwards", [True, False])
def test_a_host_whose_sshd_forwards_no_socket_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, forwards: bool
) -> None:
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    monkeypatch.setenv("FORWARDS", "ln -s" if forwards else "true")
    assert ("AllowStreamLocalForwarding" in remote.forwarding_trouble("h")) != forwards


@pytest.mark.parametrize(
    ("own", "known", "subnet", "ranked"),
    [
        ("11.0.0.1/24 10.0.0.1/24", [], "", "10.0.0.1 11.0.0.1"),
        ("10.9.0.1/24 10.0.0.1/24", [], "", "10.0.0.1 10.9.0.1"),
        ("10.0.0.1/24 11.0.0.1/24", ["11.0.0.7"], "", "11.0.0.1 10.0.0.1"),
        ("fd00::1/64 10.0.0.1/24", [], "", "10.0.0.1 fd00::1"),
        ("10.0.2.15/24 10.0.0.1/24", [], "", "10.0.0.1"),
        ("10.0.0.1/24 11.0.0.1/24", [], "11.0.0.0/8", "11.0.0.1"),
    ],
)
def test_addresses_are_ranked(own: str, known: list[str], subnet: str, ranked: str) -> None:
    other = Facts("b", addresses=("10.0.0.2/24", "11.0.0.2/24", "10.0.2.15/24"))
    hosts = [Facts("a", addresses=tuple(own.split())), other]
    found = joining.candidates(hosts, known, ip_network(subnet) if subnet else None)
    assert found["a"] == ranked.split()


def test_a_host_joins_by_an_address_that_all_others_reach() -> None:
    offered = {"a": ["1", "2"]}
    assert joining.addresses(offered, {"a": [], "b": ["1", "2"], "c": ["2"]}, []) == {"a": "2"}
    with pytest.raises(PreconditionError, match="c does not reach a at 1"):
        joining.addresses(offered, {"a": [], "b": ["1"], "c": ["2"]}, [])
    with pytest.raises(PreconditionError, match="a does not reach the manager at 9"):
        joining.addresses(offered, {"a": []}, ["9"])


@pytest.mark.parametrize(
    ("managers", "named", "wanted", "promoted"),
    [
        ("a", "ab", None, ""),
        ("a", "abc", None, "bc"),
        ("a", "abcde", None, "bc"),
        ("ab", "abc", None, "c"),
        ("abc", "de", None, ""),
        ("a", "c", None, ""),
        ("a", "abc", 1, ""),
        ("abc", "de", 5, "de"),
    ],
)
def test_managers_are_three(managers: str, named: str, wanted: int | None, promoted: str) -> None:
    nodes = [node(one, "manager" if one in managers else "worker") for one in "abcde"]
    assert joining.promoted(nodes, list(named), wanted) == list(promoted)


def test_the_leader_comes_last_and_a_host_that_was_begun_first() -> None:
    nodes = [node("a", leads=True), node("b"), node("c", "worker")]
    assert [one["ID"] for one in turns.in_order(nodes)] == ["c", "b", "a"]
    assert [one["ID"] for one in turns.in_order(nodes, ["b"])] == ["b", "c", "a"]


@pytest.mark.parametrize(
    ("nodes", "allows", "words"),
    [
        ([node("a"), node("b"), node("c")], False, ""),
        ([node("a", up=False), node("b"), node("c")], False, ""),
        ([node("a", "worker"), node("b")], False, ""),
        ([node("a"), node("b"), node("c", up=False)], True, "bring back c"),
        ([node("a"), node("b")], False, "--allow-outage"),
        ([node("a")], True, ""),
    ],
)
def test_the_quorum_is_kept(nodes: list[Json], *, allows: bool, words: str) -> None:
    said = turns.quorum_trouble(nodes[0], nodes, allows_outage=allows)
    assert words in said if words else not said


@pytest.mark.parametrize(
    ("mode", "running", "update", "words"),
    [
        ("Replicated", 2, "completed", ""),
        ("Replicated", 1, "", "web runs 1 of 2"),
        ("Global", 2, "updating", "being updated"),
        ("ReplicatedJob", 0, "", ""),
    ],
)
def test_services_must_be_complete(mode: str, running: int, update: str, words: str) -> None:
    service = {
        "Spec": {"Name": "web", "Mode": {mode: {}}},
        "ServiceStatus": {"RunningTasks": running, "DesiredTasks": 2},
        "UpdateStatus": {"State": update},
    }
    said = turns.service_trouble([service], [])
    assert words in said if words else not said
    assert not turns.service_trouble([service], ["web"])
    one_shot = {"Name": "web", "Mode": {mode: {}}, "Labels": {"swarmd.one-shot": "yes"}}
    assert not turns.service_trouble([service | {"Spec": one_shot}], [])


def test_sticky_slots_and_pinned_tasks_would_wait_for_their_host() -> None:
    forecast = {"Services": [{"Service": "pinned", "Waiting": 1}, {"Service": "web", "Waiting": 0}]}
    homes = [{"Slot": f"db-{on}.1", "NodeID": on, "IsWanted": True} for on in "ab"]
    found = turns.stranded(node("a"), forecast, homes)
    assert list(found) == ["pinned", "db-a"]
    assert "volume move db-a.1" in found["db-a"]


@pytest.mark.slow
@pytest.mark.usefixtures("debian_tools")
@pytest.mark.parametrize(
    ("offered", "present", "is_older"),
    [
        ("0.9.0", "0.10.0", True),
        ("0.10.0", "0.9.0", False),
        ("1.0~rc1", "1.0", True),
        ("2.0", "1:1.0", True),
        ("1.0", "", False),
    ],
)
def test_versions_have_the_order_that_dpkg_gives_them(
    offered: str, present: str, monkeypatch: pytest.MonkeyPatch, *, is_older: bool
) -> None:
    monkeypatch.setattr(remote, "run", lambda _, script: sh("sh", "-c", script))
    host = replace(BARE, version=present)
    assert is_older_package(Package(offered, "amd64"), host) == is_older


def test_the_remembered_swarm_comes_after_all_others(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("SWARMD_HOST", raising=False)
    monkeypatch.setattr(remembered, "_OWN_DAEMON", (str(tmp_path / "state"),))
    remembered.keep("swarm", {"Host": cli.canned.host})
    cli.answers({"GET /nodes": []})
    nowhere = f"unix://{tmp_path}/none"
    assert run(["node", "ls"]) == 0
    assert run(["-H", nowhere, "node", "ls"]) == 1
    monkeypatch.setenv("SWARMD_HOST", nowhere)
    assert run(["node", "ls"]) == 1
    (tmp_path / "state").mkdir()
    assert remembered.default_host() == "unix:///run/swarmd.sock"


#: Imports every command as on a Mac, and prints the modules that have come.
ELSEWHERE = """
import ctypes, importlib, os, pkgutil, select, socket, sys
for module, names in (
    (os, "memfd_create setns unshare pidfd_open O_PATH O_TMPFILE sched_getaffinity getxattr"),
    (socket, "AF_NETLINK AF_PACKET SO_PEERCRED SO_MARK SO_BINDTODEVICE SOCK_CLOEXEC"),
    (select, "epoll"),
):
    for name in names.split():
        vars(module).pop(name, None)
for top in ("swarmd.cli", "swarmd.client", "swarmd.deploy"):
    for found in pkgutil.walk_packages(importlib.import_module(top).__path__, top + "."):
        importlib.import_module(found.name)
print(*sys.modules)
"""
KERNEL = {"conntrack", "kernel", "mounts", "netlink", "nft_sockets", "nftables", "rtnetlink"}


@pytest.mark.slow
def test_client_commands_import_nothing_that_only_linux_has() -> None:
    modules = subprocess.check_output([sys.executable, "-c", ELSEWHERE], text=True).split()
    assert "swarmd.cli.commands.hosts.add" in modules
    linux = {name.split(".")[2] for name in modules if name.startswith("swarmd.linux.")}
    assert not linux & KERNEL
    assert not {"pyroute2", "swarmd.daemon"} & set(modules)


#: Starts `swarmd` where Python has none of its modules for Unix.
WITHOUT_UNIX = """
import sys
sys.modules.update(dict.fromkeys("fcntl grp pty pwd resource syslog termios tty uvloop".split()))
from swarmd.cli.main import main
main()
"""


@pytest.mark.slow
@pytest.mark.parametrize("words", ["node add", "node upgrade", "up", "stack deploy", "service ls"])
def test_a_client_command_starts_without_the_modules_for_unix(words: str) -> None:
    argv = [sys.executable, "-c", WITHOUT_UNIX, *words.split(), "--help"]
    assert f"swarmd {words}" in subprocess.check_output(argv, text=True)


#: Another apt holds the lock for some calls.  Then nothing is known until the lists are fetched.
APT = """echo "$4 $5" >>calls; read -r locked <locked
[ "$locked" = 0 ] || { echo $((locked - 1)) >locked; echo "E: Could not get lock"; exit 100; }
[ "$4" != update ] || { : >lists; echo "E: one source is broken"; exit 100; }
[ -e lists ] || { echo "E: Unable to locate package"; exit 100; }
"""


@pytest.mark.parametrize("locked", [3, 1000])
def test_an_installation_waits_a_while_for_another_apt(locked: int, tmp_path, monkeypatch) -> None:
    def run_here(_name: str, script: str) -> None:
        argv = ["/bin/sh", "-c", script]
        only_ours = {"PATH": str(tmp_path)}
        ended.append(subprocess.run(argv, env=only_ours, cwd=tmp_path, check=False).returncode)

    ended: list[int] = []
    for name, text in {"apt-get": APT, "dpkg": "", "sleep": "", "systemctl": ""}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}")
        (tmp_path / name).chmod(0o700)
    (tmp_path / "locked").write_text(f"{locked}\n")
    monkeypatch.setattr(remote, "run", run_here)
    remote.install_engine("h")
    last = (tmp_path / "calls").read_text().splitlines()[-3:]
    if locked == 3:
        assert (ended, last) == ([0], ["update ", "install docker.io", "install docker-cli"])
    else:
        assert ended == [1]


@pytest.mark.parametrize(
    ("finding", "fails"),
    [
        ({"Severity": "problem"}, True),
        ({"Severity": "problem", "Key": "proxy/new"}, True),
        ({"Severity": "warning", "Key": "disk/new"}, False),
        ({"Severity": "problem", "Key": "node/other"}, False),
    ],
)
def test_adding_fails_for_a_probe_or_a_problem_of_an_added_node(finding, fails):
    assert _has_problem({"Findings": [finding]}, {"new"}) is fails


def test_a_reboot_does_not_drain_a_database_onto_an_empty_volume(cli, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    worker = node("w", "worker") | {"Description": {"Hostname": "h"}, "Version": {"Index": 1}}
    worker["Spec"]["Availability"] = "active"
    cli.answers(
        {
            "GET /nodes": [worker],
            "GET /nodes/w": worker,
            "POST /nodes/w/update": {},
            "GET /services": [],
            "GET /swarmd/whatif": {"Services": [], "LeftData": ["db.1"]},
            f"GET {OPERATIONS}": {"Homes": []},
        }
    )
    host = replace(BARE, node_id="w", state="active", boot="before")
    commands = []
    monkeypatch.setattr(remote, "survey_all", lambda _: ([host], []))
    monkeypatch.setattr(remote, "survey", lambda _: replace(host, boot="after"))
    monkeypatch.setattr(remote, "run", lambda _, command: commands.append(command))
    ran = cli("node", "reboot", "--all")
    assert (ran.code, commands) == (1, [])
    assert "db.1 has its data on h" in ran.err
    assert "may start empty" in ran.err
    ran = cli("node", "reboot", "--all", "--allow-outage")
    assert (ran.code, commands) == (0, ["systemctl reboot"]), ran
    assert "not drained" in ran.out
    assert "db.1 would start empty" in ran.out
    assert "draining" not in ran.out


@pytest.mark.parametrize("verb", ["reboot", "upgrade"])
def test_the_entry_of_a_node_that_has_left_is_skipped(cli, monkeypatch, tmp_path, verb) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    named = {"Description": {"Hostname": "h"}}
    left = node("old", "worker") | named | {"Status": {"State": "down", "Message": LEFT_MESSAGE}}
    cli.answers(
        {
            "GET /nodes": [left, node("new", "worker") | named],
            "GET /nodes/old": left,
            "GET /swarmd/versions": {"Nodes": {}},
            "GET /swarm": {"Spec": {}},
            "GET /swarmd/whatif": {"Services": []},
            f"GET {OPERATIONS}": {"Homes": []},
        }
    )
    host = replace(BARE, node_id="new", version="0")
    monkeypatch.setattr(remote, "survey_all", lambda logins: ([host] * len(logins), []))
    monkeypatch.setattr("swarmd.cli.commands.hosts.packages.choose", lambda *_: DEB)
    monkeypatch.setattr("swarmd.cli.commands.hosts.packages.is_older", lambda *_: False)
    advice = "h has left the swarm. To remove its entry, run `swarmd node rm old`."
    ran = cli("node", verb, "--all", "--dry-run")
    assert (ran.code, ran.out.count("h: would"), ran.out.count(advice)) == (0, 1, 1), ran
    ran = cli("node", verb, "old")
    assert (ran.code, ran.err.count(advice)) == (1, 1)


@pytest.mark.parametrize(
    ("differs", "words"),
    [
        ({"state": "active", "members": ("h",)}, ""),
        ({"state": "locked"}, ""),
        ({"state": "active"}, "journalctl -u swarmd"),
        ({"state": ""}, "journalctl -u swarmd"),
        ({"state": "", "engine": ""}, "journalctl -u docker"),
    ],
)
def test_a_rebooted_host_names_what_has_not_started(differs: dict[str, Any], words: str) -> None:
    said = turns.host_trouble(node("h"), replace(BARE, **differs))
    assert words in said if words else not said


def test_a_long_wait_says_each_reason_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    slept: list[float] = []
    clock = SimpleNamespace(sleep=slept.append, perf_counter=lambda: sum(slept))
    monkeypatch.setattr("swarmd.client.polling.time", clock)
    until_s = {"it boots": 20, "its engine is away": 200, "it is not ready": 300}
    remote.wait(lambda: next((text for text, end in until_s.items() if sum(slept) < end), ""), 600)
    assert capsys.readouterr().err.splitlines() == [
        "Still waiting: its engine is away",
        "Still waiting: it is not ready",
    ]
