"""Ends a command that the engine runs in a container, once the process that asked for it is gone.

The engine has no call that ends an exec, and lets the command run on when its client disconnects.
So a forked child, the *guard*, waits for its parent to end, and then signals the command itself.
"""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

#: The time between SIGTERM and SIGKILL.  A database's client uses it to cancel its query.
_GRACE_S = 5.0
_POLL_S = 0.25
_RELEASED = b"released"


class _Process(NamedTuple):
    pid: int
    parent: int
    session: int


class ExecGuard:
    """A child process that ends the command when its parent ends without calling `release`.

    Create it before the command starts, and before any thread.  The child calls `find_pid` only if
    `watch` has not given it a pid.
    """

    def __init__(self, container_id: str, find_pid: Callable[[], int]) -> None:
        reading, self._writing = os.pipe()
        if os.fork() == 0:
            try:
                _detach(keep=reading)
                with os.fdopen(reading, "rb") as parent:
                    messages = parent.read().split()
                if _RELEASED not in messages:
                    pid = int(messages[0]) if messages else find_pid()
                    if pid:
                        _end_command(container_id, pid)
            finally:
                os._exit(0)
        os.close(reading)

    def watch(self, pid: int) -> None:
        """Give the guard the command's pid on the host, which a restarted engine would forget."""
        self._send(b"%d " % pid)

    def release(self) -> None:
        """Tell the guard to leave the command and its children running."""
        self._send(_RELEASED)

    def _send(self, word: bytes) -> None:
        with contextlib.suppress(BrokenPipeError):
            os.write(self._writing, word)


def _detach(keep: int) -> None:
    """Ignore the signals to the parent's group or unit, and close every descriptor but `keep`."""
    os.setsid()
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_IGN)
    os.closerange(0, keep)
    os.closerange(keep + 1, os.sysconf("SC_OPEN_MAX"))


def _end_command(container_id: str, pid: int) -> None:
    sessions = {pid}
    for signal_number in (signal.SIGTERM, signal.SIGKILL):
        signalled: set[int] = set()
        for _ in range(round(_GRACE_S / _POLL_S)):
            members = _select_members(list(_list_processes(container_id)), sessions)
            if not members:
                return
            for member in members - signalled:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(member, signal_number)
            signalled |= members
            time.sleep(_POLL_S)


def _select_members(processes: list[_Process], sessions: set[int]) -> set[int]:
    """Return the pids in these sessions and of their descendants.

    The sessions of those descendants are added to `sessions`.

    The container runtime starts the command in a session of its own, and orphaned children stay in
    that session.  Programs such as `su` start a further session.
    """
    members: set[int] = set()
    while new_members := [
        process
        for process in processes
        if process.pid not in members
        if process.session in sessions or process.parent in members
    ]:
        members.update(process.pid for process in new_members)
        sessions.update(process.session for process in new_members)
    return members


def _list_processes(container_id: str) -> Iterator[_Process]:
    """Yield the container's live processes only, so that a wrong pid harms nothing outside it."""
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if container_id.encode() in (folder / "cgroup").read_bytes():
                # The command's name is in parentheses and may contain spaces, so skip past it.
                fields = (folder / "stat").read_bytes().rpartition(b")")[2].split()
                state, parent, _group, session = fields[:4]
                if state != b"Z":
                    yield _Process(int(folder.name), int(parent), int(session))
