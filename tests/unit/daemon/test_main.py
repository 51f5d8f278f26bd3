"""What the daemon's process does before anything else, and what it tells systemd."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from aiohttp import web

from swarmd.api.proxy.upstream import Upstream
from swarmd.config import DaemonConfig
from swarmd.daemon import main, systemd
from tests.beside import beside
from tests.unit.engine.fake import FakeEngine, says

pytestmark = pytest.mark.slow

_CRASH = """
import os, resource
from swarmd.daemon import main
main.dump_no_core()
print(resource.getrlimit(resource.RLIMIT_CORE), flush=True)
os.abort()
"""


def test_a_daemon_that_crashes_leaves_its_memory_nowhere(tmp_path: Path) -> None:
    """A limit of 0 would stop dumps into files, but not those into a program, such as Ubuntu's."""
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    command = [sys.executable, "-c", _CRASH]
    crashed = subprocess.run(command, cwd=tmp_path, env=env, stdout=subprocess.PIPE, check=False)
    assert (crashed.returncode, crashed.stdout) == (-signal.SIGABRT, b"(1, 1)\n")
    assert list(tmp_path.iterdir()) == []


async def test_a_daemon_whose_loop_goes_round_says_so_to_the_watchdog(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "a@b"))
    monkeypatch.setenv("WATCHDOG_USEC", "3000")
    monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as heard:
        heard.bind(str(tmp_path / "a@b"))
        heard.setblocking(False)
        async with asyncio.timeout(5), beside(systemd.feed_watchdog()):
            for _ in range(3):
                assert await asyncio.get_running_loop().sock_recv(heard, 99) == b"WATCHDOG=1"


async def test_without_a_watchdog_nothing_is_said(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "3000")
    monkeypatch.setenv("WATCHDOG_PID", "1")  # of the process that started this one
    await systemd.feed_watchdog()


_COMMAND = """
import atexit, os, pathlib, resource, sys
from swarmd.cli.main import main
if sys.argv.pop() == "limited":
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    def refuse(*_):
        raise ValueError("not allowed to raise maximum limit")
    resource.setrlimit = refuse  # as for a user who is not root
kept = pathlib.Path("/proc/self/coredump_filter")
atexit.register(lambda: print(resource.getrlimit(resource.RLIMIT_CORE), int(kept.read_text(), 16)))
main()
"""


@pytest.mark.parametrize(("shell", "said"), [("usual", "(1, 1) "), ("limited", "(0, 0) 0")])
def test_no_command_dumps_its_memory(shell: str, said: str) -> None:
    command = [sys.executable, "-c", _COMMAND, "--version", shell]
    assert said in subprocess.run(command, capture_output=True, text=True, check=True).stdout


async def test_the_daemon_knows_a_slow_engines_version_before_it_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else its first answers guess a version, and an older engine refuses that."""

    async def slowly(_request: web.BaseRequest) -> web.StreamResponse:
        await asyncio.sleep(1.2)
        return says('{"MinAPIVersion":"1.24"}')

    async def start(_daemon: object) -> None:
        pass

    async def serve(_config: object, _daemon: object, upstream: Upstream, *_: object) -> None:
        offered.append(str(upstream.facts.offered))

    engine, offered = FakeEngine(api="1.45"), []
    engine.on("GET /version", lambda: slowly)
    monkeypatch.setattr(main.Daemon, "start", start)
    monkeypatch.setattr(main, "_serve", serve)
    async with engine.at(tmp_path / "engine.sock") as path:
        await main.run(DaemonConfig(engine=f"unix://{path}", state_dir=str(tmp_path / "state")))
    assert offered == ["1.45"]
