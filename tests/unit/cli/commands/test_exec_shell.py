"""When `swarmd exec` adds `-it`, and when `swarmd stats` shows the swarm."""

import os
import shutil

import pytest

from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli


@pytest.mark.parametrize(
    ("typed", "is_terminal", "passed"),
    [
        ("exec web.2 sh", True, "exec -it web.2 sh"),
        ("exec web.2 /bin/bash", True, "exec -it web.2 /bin/bash"),
        ("exec web.2 sh", False, "exec web.2 sh"),
        ("exec -i web.2 sh", True, "exec -i web.2 sh"),
        ("exec web.2 env", True, "exec web.2 env"),
        ("stats --no-stream web.2", True, "stats --no-stream web.2"),
        ("top web.2", True, "top web.2"),
        ("cp web.2:/bin/sh sh", True, "cp web.2:/bin/sh sh"),
    ],
)
def test_only_a_bare_shell_gets_the_terminal(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, typed: str, is_terminal: bool, passed: str
) -> None:
    ran = []
    monkeypatch.setattr(shutil, "which", lambda name: name)
    monkeypatch.setattr(os, "isatty", lambda _: is_terminal)
    monkeypatch.setattr(os, "execv", lambda _, argv: ran.extend(argv))
    cli(*typed.split())
    assert ran[3:] == passed.split()


@pytest.mark.parametrize(
    ("offered", "given", "passed"),
    [("1.41", "", "1.41"), ("1.43", "", "1.43"), ("1.44", "", ""), ("1.41", "1.40", "1.40")],
)
def test_docker_is_told_of_a_version_that_it_may_not_negotiate(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, offered: str, given: str, passed: str
) -> None:
    seen = []
    monkeypatch.setenv("DOCKER_API_VERSION", given)
    monkeypatch.setattr(shutil, "which", lambda name: name)
    monkeypatch.setattr(os, "execv", lambda *_: seen.append(os.environ["DOCKER_API_VERSION"]))
    cli.answers({"GET /_ping": Answer(b"OK", api_version=offered)})
    cli("top", "web.2")
    assert seen == [passed]


def test_stats_alone_shows_all_nodes(cli: Cli) -> None:
    load = {"Tasks": 2, "Cores": 0.5, "MemoryBytes": 3 << 20, "Connections": 4}
    cli.answers(
        {
            "GET /info": {"Swarm": {"ControlAvailable": True}},
            "GET /version": {"Components": [{"Name": "swarmd"}]},
            "GET /swarmd/usage": {"Nodes": {"n1": {"Services": {"s1": load}}}, "Missing": ["n2"]},
            "GET /services": [{"ID": "s1", "Spec": {"Name": "web"}}],
            "GET /nodes": [{"ID": "n1", "Description": {"Hostname": "one"}}, {"ID": "n2"}],
        }
    )
    ran = cli("stats", "--no-stream")
    assert ran.out.splitlines()[1].split() == ["web", "one", "2", "50.00%", "3MiB", "4.0"]
    assert (ran.code, ran.err) == (0, "These nodes did not report their usage: n2\n")
