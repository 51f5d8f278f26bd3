"""How hosts get their package, and how `node add` copes with a cloud's machines."""

import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd import __version__
from swarmd.cli.command import SeveralError
from swarmd.cli.commands.hosts import joining, packages, remote
from swarmd.cli.commands.hosts.facts import Facts, Package, package_for
from swarmd.client import ssh
from swarmd.deploy import up
from swarmd.errors import InvalidArgumentError, ProgramError
from swarmd.packager import deb, sources
from tests.unit.cli.commands.helpers.hosts import BARE

ARM = replace(BARE, architecture="arm64")


@pytest.fixture
def fake_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "ssh").touch(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    return lambda script: (tmp_path / "ssh").write_text(f"#!/bin/sh\n{script}\n")


@pytest.mark.parametrize(
    ("own", "architecture", "is_served"),
    [
        ("", "arm64", True),
        ("", "armhf", False),
        ("arm64", "arm64", True),
        ("amd64", "arm64", False),
    ],
)
def test_the_command_serves_what_it_can_build(own, architecture, is_served, monkeypatch):
    monkeypatch.setattr(sources, "read_own_architecture", lambda: own)
    host = replace(BARE, architecture=architecture)
    expected = Package(__version__, architecture) if is_served else None
    assert package_for(host, packages.choose([])) == expected


def test_a_packaged_command_says_how_to_serve_the_other_architecture(monkeypatch):
    monkeypatch.setattr(sources, "read_own_architecture", lambda: "amd64")
    assert "`swarmd package --architecture arm64`" in packages.explain_missing(ARM)


def test_a_given_package_is_never_mixed_with_the_commands_own_version(monkeypatch):
    fields = {"Package": "swarmd", "Version": "1", "Architecture": "amd64"}
    monkeypatch.setattr(deb, "read_fields", lambda _: fields)
    assert package_for(ARM, packages.choose(["given.deb"])) is None
    fields["Package"] = "other"
    with pytest.raises(InvalidArgumentError, match=r"given\.deb is not a package of swarmd"):
        packages.choose(["given.deb"])


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    """Each host's TMPDIR.  The names `cut` and `full` say what happens to a copy."""
    folders = {name: tmp_path / f"disk of {name}" for name in ("a", "b", "cut", "full")}
    for folder in folders.values():
        folder.mkdir()
    troubles = {
        "cut": "cat() { head -c 2; }; ",
        "full": "cat() { command cat >/dev/full; }; ",
    }

    def build_argv(name, script):
        return ("env", f"TMPDIR={folders[name]}", "sh", "-c", troubles.get(name, "") + script)

    monkeypatch.setattr(remote, "build_argv", build_argv)
    monkeypatch.setattr(remote, "APT", 'add() { cp "$3" "$TMPDIR/installed"; }\n')
    (tmp_path / "swarmd.deb").write_text("package")
    return folders, Package("1", "amd64", tmp_path / "swarmd.deb")


def test_all_hosts_have_the_package_before_the_first_installs_it(hosts):
    folders, package = hosts
    with packages.copied({"a": package, "b": package}) as install:
        assert [file.read_text() for file in folders["b"].rglob("*.deb")] == ["package"]
        install("a")
        install("cut")  # it needs none
    left = {name: [file.name for file in folder.iterdir()] for name, folder in folders.items()}
    assert left == {"a": ["installed"], "b": [], "cut": [], "full": []}


@pytest.mark.parametrize(("name", "cause"), [("cut", "damaged"), ("full", "Make room")])
def test_a_bad_copy_leaves_all_hosts_as_they_were(hosts, name, cause):
    folders, package = hosts
    with (
        pytest.raises(SeveralError, match=f"(?s)on {name}.*{cause}"),
        packages.copied({"a": package, name: package}),
    ):
        pytest.fail("nothing may be installed")
    assert not any(any(folder.iterdir()) for folder in folders.values())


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
