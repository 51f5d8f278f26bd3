"""What the tab key offers."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.cli.commands.completion import items
from swarmd.cli.main import root, run
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node, service

_FILE = "(a file)"


def _offered(host: str, line: str) -> list[str]:
    """The words that may stand where the line ends."""
    *words, incomplete = line.split(" ")
    found = items(root, ["-H", host, *words], incomplete)
    return [_FILE if item.type == "file" else item.value for item in found]


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("ser", ["service"]),
        ("secret ", ["create", "inspect", "ls", "reveal", "rm", "update"]),
        ("service create --net", ["--network"]),
        ("service create --network=b", ["--network=back"]),
        ("service create --network = b", ["back"]),
        ("service create --endpoint-mode ", ["vip", "dnsrr"]),
        ("service create nginx ", [_FILE]),
        ("service create ", []),
        ("service update --secret-rm ", ["password"]),
        ("service update --image x ", ["web", "worker"]),
        ("service rm web w", ["worker"]),
        ("service scale we", ["web="]),
        ("service logs web ", []),
        ("node update --availability dr", ["drain"]),
        ("node inspect ", ["self", "host1"]),
        ("node ps --no-trunc ", ["host1"]),
        ("swarm join-token ", ["worker", "manager"]),
        ("config create ", []),
        ("config create site ", [_FILE]),
        ("config rm ", ["site"]),
        ("stack deploy -c ", [_FILE]),
        ("stack rm ", ["shop"]),
        ("completion z", ["zsh"]),
        ("frob x", []),
    ],
)
def test_the_next_word_is_offered(cli: Cli, line: str, offered: list[str]) -> None:
    stacked = service("worker")
    stacked["Spec"]["Labels"] = {"com.docker.stack.namespace": "shop"}
    cli.answers(
        {
            "GET /services": [service("web"), stacked],
            "GET /nodes": [node(1), {**node(2), "Description": {"Hostname": "$(reboot)"}}],
            "GET /networks": [{"Name": "back"}],
            "GET /secrets": [{"Spec": {"Name": "password"}}],
            "GET /configs": [{"Spec": {"Name": "site"}}],
        }
    )
    assert _offered(cli.canned.host, line) == offered


@pytest.mark.slow
def test_nothing_is_said_without_a_manager(cli: Cli, tmp_path: Path) -> None:
    cli.answers({"GET /services": Answer({"message": "This node is not a swarm manager."}, 503)})
    assert _offered(cli.canned.host, "service rm ") == []
    assert _offered(f"unix://{tmp_path}/nobody.sock", "service rm ") == []
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(tmp_path / "silent.sock"))
        silent.listen()
        assert _offered(f"unix://{tmp_path}/silent.sock", "service rm ") == []


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_shell_has_its_script(capsys: pytest.CaptureFixture[str], shell: str) -> None:
    assert run(["completion", shell]) == 0
    assert f"_SWARMD_COMPLETE={shell}_complete" in capsys.readouterr().out


def test_bash_completes_with_the_script(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    assert run(["completion", "bash"]) == 0
    program = tmp_path / "swarmd"
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -m swarmd "$@"\n')
    program.chmod(0o755)
    script = capsys.readouterr().out + (
        "COMP_WORDS=(swarmd service cr); COMP_CWORD=2\n"
        '_swarmd_completion swarmd; echo "${COMPREPLY[@]}"\n'
    )
    bash = shutil.which("bash")
    assert bash is not None
    path = f"{tmp_path}:{os.environ['PATH']}"
    ran = subprocess.run(
        [bash, "--norc", "-c", script],
        env={**os.environ, "PATH": path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ran.stdout, ran.stderr) == ("create\n", "")
