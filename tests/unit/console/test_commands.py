import asyncio
import io
import os
import re
import sys
from pathlib import Path

import aiohttp
import pytest

from swarmd.cli.main import run
from swarmd.console import passwords
from tests.unit.console.parts import Daemon, Page

pytestmark = pytest.mark.slow


async def swarmd(daemon: Daemon, line: str) -> int:
    return await asyncio.to_thread(run, ["--host", daemon.host, *line.split()])


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("console --listen :9000", "without TLS the console listens only on 127.0.0.1"),
        ("console --listen 9000", "expected IP:PORT"),
        ("console --tls-cert a", "give both"),
        ("console --tls-cert a --tls-key b", "cannot load a and b"),
        ("user create bob", "use --password-stdin"),
        ("user create --password-stdin bob", "at least 12 characters"),
        ("user update bob", "name a change"),
        ("user rm bob", "user bob not found"),
    ],
)
async def test_mistakes(
    daemon: Daemon,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    words: str,
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("short\n"))
    assert await swarmd(daemon, line) != 0
    assert words in capsys.readouterr().err


async def test_a_desktop_s_browser_gets_its_own_link_in_a_private_file(
    daemon: Daemon, tmp_path: Path
) -> None:
    opener = tmp_path / "xdg-open"
    opened = tmp_path / "opened"
    opener.write_text(f'#!/bin/sh\nprintf %s "$*" >{opened}.new; mv {opened}.new {opened}\n')
    opener.chmod(0o755)
    desktop = {**os.environ, "DISPLAY": ":0", "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    argv = (sys.executable, "-m", "swarmd", "--host", daemon.host, "console")
    process = await asyncio.create_subprocess_exec(
        *argv, env=desktop, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE
    )
    try:
        printed = (await process.stdout.readuntil(b"From another machine")).decode()
        while not opened.exists():  # noqa: ASYNC110 - another process writes it
            await asyncio.sleep(0.05)
        file = tmp_path / opened.read_text()
        assert file.stat().st_mode & 0o077 == 0
        for text in (printed, file.read_text()):
            origin, code = re.search(r"(http://127\.0\.0\.1:\d+)/#login=([\w-]+)", text).groups()
            async with aiohttp.ClientSession(origin) as http:
                await Page(http).log_in(code=code)
    finally:
        process.terminate()
        await process.communicate()
    assert (process.returncode, file.exists()) == (0, False)


async def test_a_new_role_keeps_the_password(
    daemon: Daemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("long enough now\n"))
    for line in ("create --password-stdin bob", "update --role operate bob", "ls"):
        assert await swarmd(daemon, f"user {line}") == 0
    assert capsys.readouterr().out == "bob\nbob\nNAME   ROLE\nbob    operate\n"
    (user,) = daemon.cluster.view().cluster.users
    assert passwords.matches("long enough now", user.password_hash)


@pytest.mark.parametrize("errors", ["strict", "surrogateescape"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "latin-1"])
async def test_a_password_file_gives_the_typed_password_or_an_error(
    daemon: Daemon,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    encoding: str,
    errors: str,
) -> None:
    password = "long enough now" if "16" in encoding else "déjà long enough"
    saved = io.BytesIO(f"{password}\r\n".encode(encoding))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(saved, "utf-8", errors))
    code = await swarmd(daemon, "user create --password-stdin bob")
    users = daemon.cluster.view().cluster.users
    if encoding == "utf-8-sig":
        assert passwords.matches(password, users[0].password_hash)
    else:
        assert (code, users) == (1, ())
        assert "as UTF-8" in capsys.readouterr().err
