"""What `node add` gives to hosts without a package, and how it copes with a cloud's machines."""

import io
import os
import re
import subprocess
import sys
import tarfile
import tomllib
from dataclasses import replace
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from swarmd.cli.commands.hosts import checkout, joining, remote, source
from swarmd.cli.commands.hosts.facts import Facts, package_for
from swarmd.client import ssh
from swarmd.deploy import up
from swarmd.errors import ProgramError
from tests.house.tree import ROOT
from tests.unit.cli.commands.helpers.hosts import BARE


@pytest.fixture
def fake_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "ssh").touch(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    return lambda script: (tmp_path / "ssh").write_text(f"#!/bin/sh\n{script}\n")


def list_applicable(requirements) -> set[str]:
    return {
        canonicalize_name(requirement.name)
        for requirement in map(Requirement, requirements)
        if not requirement.marker or requirement.marker.evaluate()
    }


def test_a_host_gets_exactly_the_libraries_that_swarmd_needs() -> None:
    """If this fails, the lock's `# via` comments are wrong: renew it as tools/setup says."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = set()
    pending = list_applicable(project["dependencies"])
    while pending:
        needed.add(name := pending.pop())
        pending |= list_applicable(metadata.requires(name) or ()) - needed
    with tarfile.open(fileobj=io.BytesIO(source.make_package("arm64").data)) as bundle:
        assert source.BUILD_SCRIPT in bundle.getnames()
        for file, names in (("requirements", needed), ("build-requirements", {"setuptools"})):
            text = bundle.extractfile(f"{file}.txt").read().decode()
            assert list_applicable(re.findall(r"(?m)^(\w.*) \\\n +--hash", text)) == names


@pytest.mark.parametrize(
    ("system", "architecture", "is_frozen", "builds"),
    [
        ("debian 12", "amd64", False, True),
        ("debian", "amd64", False, True),
        ("ubuntu 24.04", "arm64", False, True),
        ("ubuntu 22.04", "amd64", False, False),
        ("debian 9", "amd64", False, False),
        ("debian 12", "armhf", False, False),
        ("debian 12", "amd64", True, False),
    ],
)
def test_hosts_build_the_package_if_they_can(system, architecture, is_frozen, builds, monkeypatch):
    monkeypatch.setattr(checkout, "packages", list)
    monkeypatch.setattr(sys, "frozen", is_frozen, raising=False)
    host = replace(BARE, system=system, architecture=architecture)
    assert bool(package_for(host, remote.packages([], [BARE, host]))) is builds


def test_a_given_package_is_never_mixed_with_the_commands_own_version(fake_ssh) -> None:
    fake_ssh(r"printf 'Package: swarmd\nVersion: 1\nArchitecture: amd64\n'")
    host = replace(BARE, architecture="arm64")
    assert package_for(host, remote.packages([os.devnull], [host])) is None


def test_an_image_that_refuses_root_is_quoted(fake_ssh) -> None:
    fake_ssh("echo 'Please login as the user ubuntu.'; echo; echo 'Added a key' >&2; exit 142")
    with pytest.raises(ProgramError, match="status 142:\n    Please login as the user ubuntu"):
        remote.survey("root@h")


@pytest.mark.parametrize(
    ("settings", "address"),
    [
        ("hostname 198.51.100.1", "198.51.100.1"),
        ("hostname 127.0.0.1", ""),
        ("hostname 10.0.0.1\nproxyjump bastion", ""),
    ],
)
def test_up_also_shows_the_address_that_ssh_uses(settings, address, fake_ssh) -> None:
    fake_ssh(f"echo '{settings}'")
    assert ssh.find_address("ssh://h") == address
    client = SimpleNamespace(host="ssh://h", fetch_swarm_info=lambda: {"NodeAddr": "10.0.0.2"})
    assert up._find_node_addresses(client) == ["10.0.0.2", *address.split()]


@pytest.mark.parametrize(
    ("by_ssh", "ranked"),
    [("11.0.0.1", "10.0.0.1 11.0.0.1"), ("10.0.0.1", "10.0.0.1"), ("11.0.0.2", "10.0.0.1")],
)
def test_the_address_of_ssh_is_the_last_candidate_unless_hosts_share_it(by_ssh, ranked) -> None:
    host = Facts("a", addresses=("10.0.0.1/24",), ssh_address=by_ssh)
    other = Facts("b", ssh_address="11.0.0.2")
    assert joining.candidates([host, other], [], None)["a"] == ranked.split()


def test_a_build_waits_for_that_of_an_interrupted_command(tmp_path):
    work = f"echo begin >>{tmp_path}/log; touch swarmd.deb; sleep 0.2; echo end >>{tmp_path}/log"
    script = f"set -e; tar() {{ :; }}; add() {{ :; }}; sh() {{ {work}; }}\n" + remote._BUILD
    script = script.replace(remote._BUILD_FOLDER, f"{tmp_path}/build")
    script = script.replace(remote._BUILD_LOCK, f"{tmp_path}/lock")
    builds = [subprocess.Popen(["sh", "-c", script]) for _ in range(2)]
    assert [build.wait(30) for build in builds] == [0, 0]
    assert (tmp_path / "log").read_text().split() == ["begin", "end"] * 2
