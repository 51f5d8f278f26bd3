"""Stands in for a socket unit of systemd: `held_socket.py PATH COMMAND…`, inside a host.

The first call binds the socket, and leaves a process behind that holds it.  Each call hands that
same socket to its command, as sd_listen_fds(3) describes.  After the socket's file has been
removed, the next call binds a new one.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path

_FIRST_DESCRIPTOR = 3


def _listen(path: str) -> socket.socket:
    Path(path).unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path)
    Path(path).chmod(0o660)
    listener.listen(socket.SOMAXCONN)
    return listener


def _hold(held: int, control: socket.socket) -> None:
    """Send the descriptor to whoever connects, for as long as the host runs."""
    while True:
        client, _ = control.accept()
        with client:
            socket.send_fds(client, [b"."], [held])


def _obtain(path: str) -> int:
    control_path = f"{path}.holder"
    if not Path(path).exists():
        with _listen(path) as held, _listen(control_path) as control:
            descriptors = (held.fileno(), control.fileno())
            argv = [sys.executable, "-P", __file__, "--hold", *map(str, descriptors)]
            subprocess.Popen(argv, pass_fds=descriptors, start_new_session=True)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(control_path)
        return socket.recv_fds(client, 1, 1)[1][0]


def main(path: str, *argv: str) -> None:
    """Become the command, or the holder."""
    if path == "--hold":
        _hold(int(argv[0]), socket.socket(fileno=int(argv[1])))
    held = _obtain(path)
    if held != _FIRST_DESCRIPTOR:
        os.dup2(held, _FIRST_DESCRIPTOR)
        os.close(held)
    variables = {"LISTEN_PID": str(os.getpid()), "LISTEN_FDS": "1"}
    os.execvpe(argv[0], argv, {**os.environ, **variables})


if __name__ == "__main__":
    main(*sys.argv[1:])
