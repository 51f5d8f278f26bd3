"""Tells a hung HAProxy from a busy one, by what the kernel knows of its processes.

A proxy that does not answer commands is left alone if it is computing or waiting for a processor.
A replacement would be no faster, and the open connections would be lost.  A thread that spins is
ended by HAProxy's own watchdog.
"""

import contextlib
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

#: Checks are counted instead of seconds, so that a pause of swarmd or the host condemns nothing.
_MAX_STALLED_CHECKS = 2
#: About five minutes, which is also the limit of a start.
_MAX_SILENT_CHECKS = 200
_PROC = Path("/proc")


class Activity(NamedTuple):
    """What the processes of one proxy do at one moment."""

    #: A signal or a debugger has stopped one of the processes.
    is_stopped: bool = False
    #: a thread runs, or waits for a processor or a disk
    is_runnable: bool = False
    #: Only the worker's switches count, as the master also wakes for each command that it passes
    #: on.
    context_switches: int = 0


class Silence:
    """The checks that a proxy has failed since its last answer."""

    def __init__(self) -> None:
        self._checks = 0
        self._stalled_checks = 0
        self._last: Activity | None = None

    def record(self, activity: Activity) -> None:
        """Count another failed check."""
        last = self._last
        self._last = activity
        self._checks += 1
        if last is not None:
            has_run = activity.context_switches != last.context_switches
            is_busy = has_run or (activity.is_runnable and last.is_runnable)
            is_stalled = not is_busy or (activity.is_stopped and last.is_stopped)
            self._stalled_checks = self._stalled_checks + 1 if is_stalled else 0

    @property
    def is_stalled(self) -> bool:
        """Whether it has done no work between the last two checks."""
        return self._stalled_checks > 0

    @property
    def is_hung(self) -> bool:
        """Whether to give the proxy up."""
        return self._stalled_checks >= _MAX_STALLED_CHECKS or self._checks >= _MAX_SILENT_CHECKS


def read_activity(config_path: str) -> Activity:
    """Examine the proxy that was started with this file.  Blocks; raises OSError."""
    parents = find_processes(config_path)
    states = set[str]()
    switches = 0
    for pid in parents:
        for thread in _read_threads(pid):
            states.add(thread["State"])
            if pid not in parents.values():  # a worker
                switches += sum(int(thread[key]) for key in thread if key.endswith("ctxt_switches"))
    # The letters are the states of proc(5): stopped, traced, running, and waiting for a disk.
    return Activity(
        is_stopped=bool(states & {"T", "t"}),
        is_runnable=bool(states & {"R", "D"}),
        context_switches=switches,
    )


def kill_processes(config_path: str) -> bool:
    """Kill the proxy that was started with this file, and return False if none runs.  Blocks."""
    pids = find_processes(config_path)
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return bool(pids)


def find_processes(config_path: str) -> dict[int, int]:
    """Map the pids of a proxy to those of their parents.  A hung proxy cannot be asked for them.

    Anybody can imitate a command line, so the master must have our user and our pid namespace.
    """
    arguments = f"\0-f\0{config_path}\0".encode()
    namespace = (_PROC / "self/ns/pid").readlink()
    statuses: dict[int, dict[str, str]] = {}
    for process in (path for path in _PROC.iterdir() if path.name.isdecimal()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if (
                (process / "comm").read_bytes().startswith(b"haproxy")
                and (process / "ns/pid").readlink() == namespace
                and arguments in (process / "cmdline").read_bytes()
            ):
                statuses[int(process.name)] = _read_status(process)
    masters = {pid for pid, status in statuses.items() if int(status["Uid"]) == os.getuid()}
    parents = {pid: int(status["PPid"]) for pid, status in statuses.items()}
    return {pid: parent for pid, parent in parents.items() if pid in masters or parent in masters}


def _read_threads(pid: int) -> Iterator[dict[str, str]]:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        yield from map(_read_status, (_PROC / f"{pid}/task").iterdir())


def _read_status(folder: Path) -> dict[str, str]:
    return dict(re.findall(r"(?m)^(\w+):\t(\S+)", (folder / "status").read_text(errors="replace")))
