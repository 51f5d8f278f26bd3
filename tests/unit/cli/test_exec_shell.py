"""When `swarmd exec` adds `-it`."""

import os
import shutil

import pytest

from tests.unit.cli.conftest import Cli


@pytest.mark.parametrize(
    ("typed", "is_terminal", "passed"),
    [
        ("exec web.2 sh", True, "exec -it web.2 sh"),
        ("exec web.2 /bin/bash", True, "exec -it web.2 /bin/bash"),
        ("exec web.2 sh", False, "exec web.2 sh"),
        ("exec -i web.2 sh", True, "exec -i web.2 sh"),
        ("exec web.2 env", True, "exec web.2 env"),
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
