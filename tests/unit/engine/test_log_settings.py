"""swarmd limits the size of logs only where the engine's operator has not."""

import os
import socket
from pathlib import Path

import pytest

from swarmd.engine import log_settings

LIMITED = '{"log-opts": {"max-size": "1g"}}'


@pytest.mark.parametrize("by_systemd", [False, True])
@pytest.mark.parametrize(
    ("command", "files", "is_endless"),
    [
        ("/usr/bin/dockerd -H fd://", {}, True),
        ("dockerd", {"etc/docker/daemon.json": '{"log-opts": {"tag": "x"}}'}, True),
        ("dockerd", {"etc/docker/daemon.json": LIMITED}, False),
        ("dockerd --log-opt max-size=1g", {}, False),
        ("dockerd --config-file=/snap/d.json", {"snap/d.json": LIMITED}, False),
        ("dockerd --config-file /snap/d.json", {"etc/docker/daemon.json": LIMITED}, True),
        ("socat", {}, False),
    ],
)
async def test_logs_are_endless_only_if_the_engines_settings_are_found_and_have_no_size(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    command: str,
    files: dict[str, str],
    is_endless: bool,
    by_systemd: bool,
) -> None:
    monkeypatch.setattr(log_settings, "_PROCESSES", tmp_path)
    monkeypatch.setattr(log_settings, "_PID_FILE", tmp_path / "docker.pid")
    monkeypatch.chdir(tmp_path)
    engine = os.getpid() + by_systemd
    written = {
        f"{os.getpid()}/cmdline": "/sbin/init\0",
        f"{engine}/cmdline": command.replace(" ", "\0") + "\0",
        **{f"{engine}/root/{name}": text for name, text in files.items()},
        **({"docker.pid": str(engine)} if by_systemd else {}),
    }
    for name, text in written.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("engine.sock")
        listener.listen()
        assert await log_settings.sets_no_size("engine.sock") is is_endless
