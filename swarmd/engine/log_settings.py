"""Finds out whether the engine's operator has limited the size of logs.

Docker's API names the default log driver, but not its options.  So this reads the engine's flags
and its file of settings, as the engine's process sees them.  `read_settings` offers them to others.
"""

import asyncio
import contextlib
import re
import socket
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_PID_FILE = Path("/run/docker.pid")
_PROCESSES = Path("/proc")
_CONFIG = "/etc/docker/daemon.json"
_CONFIG_FLAG = re.compile(r"\0--config-file[=\0]([^\0]+)")
_CREDENTIALS = struct.Struct("3i")


class EngineSettings(NamedTuple):
    """How the engine was started."""

    #: its command line, with a zero after each word
    flags: str
    #: the text of its `daemon.json`; empty if it has none
    config: str


async def sets_no_size(socket_path: str) -> bool:
    """Whether the engine's settings were found, and have no `max-size`."""
    settings = await read_settings(socket_path)
    return settings is not None and "max-size" not in settings.flags + settings.config


async def read_settings(socket_path: str) -> EngineSettings | None:
    """Return the settings of the engine at this socket, or None if its process is not found."""
    return await asyncio.to_thread(_read_settings, socket_path)


def _read_settings(socket_path: str) -> EngineSettings | None:
    for pid in _list_candidate_pids(socket_path):
        process = _PROCESSES / str(pid)
        with contextlib.suppress(OSError):
            flags = (process / "cmdline").read_text(errors="replace")
            program, _, _ = flags.partition("\0")
            if not program.endswith("dockerd"):
                continue
            config_flag = _CONFIG_FLAG.search(flags)
            path = config_flag[1] if config_flag else _CONFIG
            base = process / ("root" if path.startswith("/") else "cwd")
            config = ""
            with contextlib.suppress(FileNotFoundError):
                config = (base / path.lstrip("/")).read_text(errors="replace")
            return EngineSettings(flags, config)
    return None


def _list_candidate_pids(socket_path: str) -> Iterator[int]:
    """Yield the pid that created the socket, which may be systemd's, then the one in the pid file."""
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1)
        probe.connect(socket_path)
        peer = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, _uid, _gid = _CREDENTIALS.unpack(peer)
        yield pid
    with contextlib.suppress(OSError, ValueError):
        yield int(_PID_FILE.read_text())


def measure_logs(root_dir: str) -> int:
    """Return the bytes of the containers' log files, which `docker system df` leaves out."""
    size = 0
    for pattern in ("containers/*/*.log*", "containers/*/local-logs/*"):
        with contextlib.suppress(OSError):  # A container may be removed meanwhile.
            for path in Path(root_dir).glob(pattern):
                size += path.stat().st_size
    return size
