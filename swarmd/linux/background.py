"""Starts helper processes that outlive the daemon, drops their privileges, and spots stale ones.

A *helper* is a process, such as a proxy, that must keep running while swarmd restarts.  Under
systemd, each helper gets a unit of its own.  A helper is stale if an update has replaced its
program.
"""

import contextlib
import itertools
import os
import resource
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from swarmd.ports import Kernel

#: The uid and gid of `nobody`.
_NOBODY = 65534
#: A helper needs a unit of its own, or systemd would end it whenever swarmd is restarted.
_SYSTEMD_RUN = ("systemd-run", "--quiet", "--collect", "--service-type=forking")
_LIST_UNITS = ("systemctl", "list-units", "--all", "--full", "--plain", "--no-legend")
_IS_SHUTTING_DOWN = ("sh", "-c", '[ "$(systemctl is-system-running)" = stopping ]')
#: The same limits as for swarmd itself.  Swapped memory would put keys on the disk.
_LIMITS = ("LimitNOFILE=1048576", "OOMScoreAdjust=-500", "MemorySwapMax=0")
#: With these settings, a helper carries traffic during a shutdown until swarmd has stopped the
#: tasks.  They must not be used for a helper that a stopping swarmd starts, because systemd would
#: make each wait for the other.
STOPS_LAST = ("Before=swarmd.service", "After=network.target")
_END_TIMEOUT_S = 3.0
_POLL_INTERVAL_S = 0.02


def own_command(*words: str) -> tuple[str, ...]:
    """Return the command line that runs this installation's `swarmd` with these arguments."""
    return (sys.executable, "-I" if sys.flags.isolated else "-P", "-m", "swarmd", *words)


async def start_apart(
    kernel: Kernel, *words: str, description: str, settings: Sequence[str] = (), name: str = ""
) -> None:
    """Run a command that calls `detach`, as a unit of its own under systemd.  Raises OSError."""
    unit_prefix = await apart(kernel, description, settings, name)
    await kernel.output(*unit_prefix, *own_command(*words))


async def apart(
    kernel: Kernel, description: str, settings: Sequence[str], name: str = ""
) -> tuple[str, ...]:
    """Return the prefix that runs a forking command in a systemd unit of its own.

    The unit is named `swarmd-NAME`, with a number added while a predecessor still has that name.
    `packaging/deb/needrestart.conf` lists the names.  The prefix is empty without systemd, and also
    during a shutdown, when systemd refuses new units.  The command then runs in swarmd's own unit
    until `end_leftovers` ends it.
    """
    if not await _has_systemd(kernel) or await is_shutting_down(kernel):
        return ()
    unit = [f"--unit={await _choose_unit(kernel, f'swarmd-{name}')}"] if name else []
    properties = (f"--property={setting}" for setting in (*_LIMITS, *settings))
    return (*_SYSTEMD_RUN, *unit, "--description", description, *properties, "--")


async def _has_systemd(kernel: Kernel) -> bool:
    return not await kernel.run("test", "-d", "/run/systemd/system")


async def is_shutting_down(kernel: Kernel) -> bool:
    """Whether systemd is stopping the host."""
    return await _has_systemd(kernel) and await kernel.run(*_IS_SHUTTING_DOWN) == 0


async def _choose_unit(kernel: Kernel, stem: str) -> str:
    loaded = (await kernel.output(*_LIST_UNITS, f"{stem}*")).split()
    units = (f"{stem}-{n}.service" if n > 1 else f"{stem}.service" for n in itertools.count(1))
    return next(unit for unit in units if unit not in loaded)


def end_leftovers() -> None:
    """End the helpers that a shutdown has left in swarmd's own unit, before systemd kills them."""

    def read_groups(process: Path) -> str:
        with contextlib.suppress(OSError):
            return (process / "cgroup").read_text()
        return ""

    own_cgroups = read_groups(Path("/proc/self"))
    if "/swarmd.service\n" not in own_cgroups:
        return
    others = (path for path in Path("/proc").glob("[0-9]*") if path.name != str(os.getpid()))
    leftovers = [process for process in others if read_groups(process) == own_cgroups]
    for process in leftovers:
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(process.name), signal.SIGTERM)
    for _ in range(round(_END_TIMEOUT_S / _POLL_INTERVAL_S)):
        if not any(read_groups(process) == own_cgroups for process in leftovers):
            return
        time.sleep(_POLL_INTERVAL_S)


def runs_replaced_code(pid: int) -> bool:
    """Whether an update has replaced the process's program, or one of its libraries.  Blocks."""
    try:
        maps = Path(f"/proc/{pid}/maps").read_text(errors="surrogateescape")
    except FileNotFoundError, ProcessLookupError:
        return False
    # In a row of the memory map, column 1 has the permissions and column 5 the file.
    rows = (line.split(maxsplit=5) for line in maps.splitlines() if line.endswith(" (deleted)"))
    deleted = {Path(row[5].removesuffix(" (deleted)")) for row in rows if row[1] == "r-xp"}
    # An updated library may have another version in its name, so any library counts.  Generated
    # code does not count, because no file replaces it.
    return any(".so." in file.name or file.is_file() for file in deleted)


def is_journal(descriptor: int) -> bool:
    """Whether systemd has connected this descriptor to the journal.

    The environment variable alone proves nothing, because child processes inherit it.
    """
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def detach() -> None:
    """Fork into the background, raise the limit on open files, and become `nobody`."""
    if os.fork():
        os._exit(0)
    os.setsid()
    os.chdir("/")
    null = os.open(os.devnull, os.O_RDWR)
    # Stderr stays open if it is the journal.  A caller that gave us a pipe waits for it to close.
    descriptors = (0, 1) if is_journal(2) else (0, 1, 2)
    for descriptor in descriptors:
        os.dup2(null, descriptor)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    os.setgroups([])
    os.setgid(_NOBODY)
    os.setuid(_NOBODY)
