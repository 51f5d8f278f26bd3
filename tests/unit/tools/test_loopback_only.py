"""The guard against traffic beyond the loopback.

No packet could leave even if it were broken: sockets and transports are closed, calls are never
awaited or have arguments that cannot work, and look-ups are bare audit events.
"""

import asyncio
import socket
import sys
from pathlib import Path

import pytest
import uvloop

from tests.loopback_site import sitecustomize as guard
from tests.unit.tools.helpers.conftest import run

FAR = ("192.0.2.1", 9)
REFUSED = "this test may not"
_SWALLOWING = '''
import subprocess, sys, pytest

ATTEMPT = """
import contextlib, sys
with contextlib.suppress(OSError):
    sys.audit("socket.gethostbyname", "far.invalid")
"""

@pytest.fixture(scope="module")
def careless():
    exec(ATTEMPT)

def test_fixture(careless): pass
def test_itself(): exec(ATTEMPT)
def test_child(): subprocess.run([sys.executable, "-c", ATTEMPT], check=True)
def test_innocent(): pass
'''


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Takes the attempts, so that they do not fail the test."""
    assert guard.log_path
    monkeypatch.setattr(guard, "log_path", str(tmp_path / "log"))
    return tmp_path / "log"


def make_closed_socket(host: str) -> socket.socket:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as closed:
        return closed


@pytest.mark.parametrize("host", ["192.0.2.1", "2001:db8::1", "::ffff:192.0.2.1"])
@pytest.mark.parametrize(
    ("method", "args"),
    [("connect", ()), ("connect_ex", ()), ("sendto", (b"",)), ("sendmsg", ([b""], [], 0))],
)
def test_other_addresses_are_refused(log: Path, host: str, method: str, args: tuple) -> None:
    with pytest.raises(OSError, match=REFUSED):
        getattr(make_closed_socket(host), method)(*args, (host, 9))
    assert host in log.read_text()


@pytest.mark.parametrize("host", ["127.0.53.2", "::1", "::ffff:127.0.0.1", "::", "localhost"])
def test_the_loopback_is_allowed(host: str) -> None:
    with pytest.raises(OSError, match="Bad file descriptor"):
        make_closed_socket(host).connect((host, 9))


@pytest.mark.parametrize("call", ["getaddrinfo", "gethostbyname", "gethostbyaddr"])
def test_names_are_not_looked_up(log: Path, call: str) -> None:
    with pytest.raises(socket.gaierror, match=REFUSED):
        sys.audit(f"socket.{call}", "far.invalid")
    assert "far.invalid" in log.read_text()


def test_connect_is_refused_before_it_parses_a_name(log: Path) -> None:
    with pytest.raises(OSError, match=REFUSED):
        make_closed_socket("").connect(("far.invalid", "no port"))
    assert "far.invalid" in log.read_text()


def test_uvloop_is_guarded(log: Path) -> None:
    class Receiver(asyncio.DatagramProtocol):
        def connection_made(self, transport) -> None:
            self.transport = transport

    async def attempt_all() -> None:
        loop = asyncio.get_running_loop()
        closed = make_closed_socket("")
        transport, receiver = await loop.create_datagram_endpoint(Receiver, ("127.0.0.1", 0))
        transport.abort()
        await asyncio.sleep(0)
        for attempt in (
            lambda: transport.sendto(b"", FAR),
            lambda: receiver.transport.sendto(b"", FAR),
            lambda: loop.create_connection(asyncio.Protocol, *FAR),
            lambda: loop.sock_connect(closed, FAR),
            lambda: loop.getaddrinfo("far.invalid", 9),
        ):
            with pytest.raises(OSError, match=REFUSED):
                attempt()
        with pytest.raises(OSError, match=REFUSED):
            await loop.create_datagram_endpoint(Receiver, remote_addr=FAR, sock=closed)

    uvloop.run(attempt_all())
    assert len(log.read_text().splitlines()) == 6


def test_a_swallowed_refusal_fails_that_test_alone(tmp_path: Path) -> None:
    output = run(tmp_path, _SWALLOWING, "-rp").stdout
    assert "2 failed, 1 passed, 1 error" in output
    assert "PASSED test_it.py::test_innocent" in output
    assert output.count("a look-up of 'far.invalid'") == 3
