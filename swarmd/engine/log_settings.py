"""Finds out whether the engine's operator has limited the size of logs.

Docker's API names the default log driver, but not its options.  So this reads the engine's flags
and its file of settings, as the engine's process sees them.
"""

import asyncio
import contextlib
import re
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

_PID_FILE = Path("/run/docker.pid")
_PROCESSES = Path("/proc")
_CONFIG = "/etc/docker/daemon.json"
_CONFIG_FLAG = re.compile(r"\0--config-file[=\0]([^\0]+)")
_CREDENTIALS = struct.Struct("3i")


async def sets_no_size(socket_path: str) -> bool:
    """Whether the engine's settings were found, and have no `max-size`."""
    return await asyncio.to_thread(_sets_no_size, socket_path)


def _sets_no_size(socket_path: str) -> bool:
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
            return "max-size" not in flags + config
    return False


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
