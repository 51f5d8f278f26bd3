"""What the daemon's process does before anything else, and what it tells systemd."""

import asyncio
import os
import re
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


@pytest.mark.parametrize(
    ("stalled", "timeouts"), [("0.00", ["7000000"]), ("35.10", ["7000000", "60000000"])]
)
def test_the_watchdog_is_short_unless_the_host_is_thrashing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stalled: str, timeouts: list[str]
) -> None:
    told = []

    async def sleep(_seconds: float) -> None:
        if len(told) == 3:
            raise TimeoutError

    (tmp_path / "memory").write_text(f"some avg10=50.00 avg60=0\nfull avg10={stalled} avg60=0\n")
    monkeypatch.setattr(systemd, "_MEMORY_PRESSURE", tmp_path / "memory")
    monkeypatch.setattr(systemd, "tell", told.append)
    monkeypatch.setattr(asyncio, "sleep", sleep)
    monkeypatch.setenv("WATCHDOG_USEC", "60000000")
    monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()))
    with pytest.raises(TimeoutError):
        asyncio.run(systemd.feed_watchdog(lambda: True))
    assert re.findall(r"WATCHDOG_USEC=(\d+)", "".join(told)) == timeouts


async def test_without_a_watchdog_nothing_is_said(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("WATCHDOG_USEC", "3000")
    monkeypatch.setenv("WATCHDOG_PID", "1")  # of the process that started this one
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "notify"))
        async with asyncio.timeout(5):
            await systemd.feed_watchdog()
        with pytest.raises(BlockingIOError):
            listener.recv(99, socket.MSG_DONTWAIT)


_UPGRADE = """
import contextlib, pathlib, sys, swarmd
from swarmd.config import DaemonConfig
from swarmd.daemon import launch, main
async def run(config, held, disk, stop):
    pathlib.Path("late.py").write_text("print('mixed')")
    with contextlib.suppress(Exception):
        import swarmd.late
    await stop.wait()
    print("stopped gracefully")
main._run = run
swarmd.__path__.insert(0, ".")
sys.exit(launch.launch(DaemonConfig(state_dir="state")))
"""

_COMPACTING = """
from swarmd.daemon import footprint
from swarmd.lib import tasks
footprint.compact_loaded_code()
assert tasks.__doc__ and tasks.leaves.__annotations__
"""

_CA_BUNDLE = """
import os, ssl
from swarmd.daemon import footprint, launch
before, trusted = dict(os.environ), ssl.create_default_context().get_ca_certs()
footprint.import_lean_aiohttp()
from aiohttp.connector import _SSL_CONTEXT_VERIFIED
from swarmd.net.contexts import public_context
assert os.environ == before
assert not _SSL_CONTEXT_VERIFIED.get_ca_certs()
assert public_context().get_ca_certs() == trusted
"""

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


def test_a_refused_import_ends_the_daemon_so_that_systemd_restarts_it(tmp_path: Path) -> None:
    (tmp_path / "late.py").touch()
    command = [sys.executable, "-c", _UPGRADE]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (1, "stopped gracefully\n")
    assert "late.py has changed since swarmd started" in ended.stderr


def test_compacting_keeps_docstrings_and_annotations() -> None:
    subprocess.run([sys.executable, "-c", _COMPACTING], check=True)


@pytest.mark.parametrize("bundle", [None, "/etc/ssl/certs/ca-certificates.crt"])
def test_the_hosts_cas_are_read_only_for_a_public_server(bundle: str | None) -> None:
    env = {name: value for name, value in os.environ.items() if name != "SSL_CERT_FILE"}
    env |= {"SSL_CERT_FILE": bundle} if bundle else {}
    subprocess.run([sys.executable, "-c", _CA_BUNDLE], env=env, check=True)


async def test_the_daemon_knows_a_slow_engines_version_before_it_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else its first answers guess a version, and an older engine refuses that."""

    async def slowly(_request: web.BaseRequest) -> web.StreamResponse:
        await asyncio.sleep(1.2)
        return says('{"MinAPIVersion":"1.24"}')

    async def start(_daemon: object) -> None:
        pass

    async def serve(_config, _daemon, upstream: Upstream, *_, **_keywords) -> None:
        offered.append(str(upstream.facts.offered))

    engine = FakeEngine(api="1.45")
    offered = []
    engine.on("GET /version", lambda: slowly)
    monkeypatch.setattr(main.Daemon, "start", start)
    monkeypatch.setattr(main, "_serve", serve)
    async with engine.at(tmp_path / "engine.sock") as path:
        await main.run(DaemonConfig(engine=f"unix://{path}", state_dir=str(tmp_path / "state")))
    assert offered == ["1.45"]
