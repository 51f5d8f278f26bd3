"""What `node add` says about a host's engine."""

import re
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd.cli.commands.hosts import add, joining, remote
from swarmd.cli.commands.hosts.facts import SURVEY, Facts, Package, facts_of
from swarmd.cli.commands.swarm_mode import take_over
from swarmd.client import ssh
from swarmd.errors import SwarmError
from tests.unit.cli.commands.helpers.hosts import BARE
from tests.unit.cli.commands.swarm_mode.helpers.listed import Listed

SNAP_ROOT = "/var/snap/docker/common/var-lib-docker"


def refuse(host: Facts) -> str:
    packages = [Package("1", "amd64")]
    return joining.refusal(host, ["ours"], packages, installs_engine=True, how_to_get="")


def survey(docker: str, unit_states: str, setting: str) -> Facts:
    """Run the script among stand-ins.  Each answer of `timeout` is the program that it was given."""
    stand_ins = f"""
        command() {{ echo {docker}; }}
        systemctl() {{ case "{unit_states}" in *$1*) true ;; *) false; esac; }}
        snap() {{ [ -n "{setting}" ] && echo "{setting}"; }}
        timeout() {{ echo "$2"; }}
        ip() {{ :; }}
    """
    argv = ["sh", "-c", stand_ins + SURVEY]
    return facts_of("h", subprocess.run(argv, capture_output=True, text=True, check=True).stdout)


@pytest.mark.parametrize(
    ("docker", "unit_states", "setting", "root", "asked"),
    [
        ("/usr/bin/docker", "", "", "", "/usr/bin/docker"),
        ("/snap/bin/docker", "", "", SNAP_ROOT, "/snap/docker/current/bin/docker"),
        ("/usr/bin/docker", "is-enabled", "/root/data", "/root/data", "/usr/bin/docker"),
        ("/usr/bin/docker", "is-active", "", SNAP_ROOT, "/usr/bin/docker"),
    ],
)
def test_the_survey_finds_the_snap_and_asks_swarmd_by_an_unconfined_command(
    docker: str, unit_states: str, setting: str, root: str, asked: str
) -> None:
    host = survey(docker, unit_states, setting)
    assert (host.snap_root, host.state, host.engine_api) == (root, asked, asked)


@pytest.mark.parametrize("has_other_engine", [False, True])
def test_the_way_off_the_snap_loses_no_volume(tmp_path: Path, has_other_engine: bool) -> None:
    old = tmp_path / "snap root"
    new = tmp_path / "docker"
    table = "volumes/db/_data/table"
    for root in (old, new) if has_other_engine else (old,):
        (root / table).parent.mkdir(parents=True)
        (root / table).write_text(root.name)
    (steps,) = re.findall("`(.+?)`", refuse(replace(BARE, snap_root=str(old))))
    for program in ("snap", "apt-get"):
        (tmp_path / program).write_text(f'#!/bin/sh\necho {program} "$1"\n')
        (tmp_path / program).chmod(0o755)
    script = f"PATH={tmp_path}:$PATH; " + steps.replace("/var/lib/docker", str(new))
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert (old / table).read_text() == old.name
    assert (new / table).read_text() == (new.name if has_other_engine else old.name)
    expected = [] if has_other_engine else ["snap disable", "apt-get update", "apt-get install"]
    assert done.stdout.splitlines() == expected


def test_a_node_that_has_the_snap_stays_one() -> None:
    assert not refuse(replace(BARE, snap_root=SNAP_ROOT, state="active", node_id="ours"))


def test_a_take_over_advises_no_steps_that_would_leave_dockers_swarm_behind(monkeypatch) -> None:
    monkeypatch.setattr(remote, "forwarding_trouble", lambda _: "")
    with pytest.raises(SwarmError, match="First replace this node") as refusal:
        take_over._choose_packages([replace(BARE, snap_root=SNAP_ROOT, engine="active")], [])
    assert "snap disable" not in str(refusal.value)


@pytest.mark.parametrize(
    ("system", "has_docker", "is_warned"),
    [("debian 12", False, True), ("debian 12", True, False), ("debian 13", False, False)],
)
def test_an_old_engine_is_named_before_it_is_installed(
    cli, monkeypatch, system: str, has_docker: bool, is_warned: bool
) -> None:
    host = replace(BARE, system=system, has_docker=has_docker, addresses=("10.0.0.1/24",))
    monkeypatch.setattr(add, "_find_current_manager", lambda *_: None)
    monkeypatch.setattr(add, "_check_hosts", lambda *_: ([host], {}))
    monkeypatch.setattr(ssh, "find_address", lambda _: "")
    ran = cli("node", "add", "--install-engine", "--dry-run", "h")
    assert (ran.code, "Docker 20.10" in ran.out) == (0, is_warned)


@pytest.mark.parametrize("flags", [(), ("--take-over",)])
@pytest.mark.parametrize(("api", "is_warned"), [("1.41", True), ("1.43", True), ("1.44", False)])
def test_an_old_engine_that_a_host_has_is_named(
    cli, monkeypatch, flags: tuple[str, ...], api: str, is_warned: bool
) -> None:
    host = replace(BARE, has_docker=True, engine_api=api, addresses=("10.0.0.1/24",))
    monkeypatch.setattr(add, "_find_current_manager", lambda *_: None)
    monkeypatch.setattr(add, "_check_hosts", lambda *_: ([host], {}))
    monkeypatch.setattr(ssh, "find_address", lambda _: "")
    monkeypatch.setattr(remote, "survey_all", lambda _: ([host], []))
    monkeypatch.setattr(take_over, "read_newest_record", lambda _: None)
    monkeypatch.setattr(take_over, "_choose_packages", lambda *_: {})
    monkeypatch.setattr(take_over, "_survey", lambda *_: SimpleNamespace(plan=Listed().plan_move()))
    monkeypatch.setattr(take_over, "_check_ports", lambda _: ())
    monkeypatch.setattr(take_over, "_check_tunnels", lambda _: ())
    ran = cli("node", "add", *flags, "--dry-run", "h")
    assert (ran.code, f"DOCKER_API_VERSION={api}" in ran.out) == (0, is_warned)
