"""The helpers of `test_hung_proxy` that other tests use too."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from swarmd.ports.proxy import ProxyRoute, ProxyTable
from swarmd.routes.haproxy import config, process, watchdog

TABLE = ProxyTable(routes=(ProxyRoute(service_id="a", host="a.test", port=8000),))


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    # A unit of systemd would be outside the namespace.
    monkeypatch.setattr(process, "apart", lambda *_: asyncio.sleep(0, ()))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    yield tmp_path / "p"
    for generation in (1, 2, 3):
        watchdog.kill_processes(f"{tmp_path}/p/{generation}/{config.CONFIG}")
    if (tmp_path / "p").exists():  # `stop` removes it
        subprocess.run(["umount", "--lazy", tmp_path / "p"], check=True)
