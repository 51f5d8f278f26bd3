"""Credential programs, as real processes."""

import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from swarmd.engine.registries import EngineRegistries
from swarmd.errors import ProgramError
from swarmd.ports.registries import Account

Run = Callable[..., Awaitable[Account]]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("AWS_PROFILE", "pull")

    def run(script: str, grant: str = "credentials=own") -> Awaitable[Account]:
        program = tmp_path / "docker-credential-own"
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
        return EngineRegistries("", [grant]).ask_program("own", "r.test")

    return run


async def test_a_program_is_asked_as_docker_asks_it(run: Run) -> None:
    found = await run("""printf '{"Username": "%s", "Secret": "%s"}' "$AWS_PROFILE" "$1 $(cat)" """)
    assert found == Account(serveraddress="r.test", username="pull", password="get r.test")
    found = await run("""echo '{"Username": "<token>", "Secret": "s"}'""")
    assert found == Account(serveraddress="r.test", identitytoken="s")


async def test_a_program_that_is_not_allowed_does_not_run(run: Run, tmp_path: Path) -> None:
    with pytest.raises(ProgramError, match="--allow credentials=own"):
        await run(f"touch {tmp_path}/ran", "credentials=other")
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        ("echo credentials not found; exit 1", "ended with 1: credentials not found"),
        ("""echo '{"Secret": "hunter2"}'; echo slow >&2; exit 2""", "ended with 2: slow"),
        ("echo hunter2", "did not answer with JSON that has a Secret"),
    ],
)
async def test_a_failure_is_told_without_the_secret(run: Run, script: str, problem: str) -> None:
    with pytest.raises(ProgramError) as caught:
        await run(script)
    assert str(caught.value) == f"docker-credential-own {problem}"
