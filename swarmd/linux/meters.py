"""Implements the `Meters` interface, which measures CPU, memory and disk usage.

The figures come from /proc and from cgroups v1 or v2.  The engine's `stats` call is not used,
because it takes one request and a second for each container.
"""

import asyncio
import contextlib
import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from swarmd.ports import DiskSpace, Reading

_TICK_NS = 10**9 // os.sysconf("SC_CLK_TCK")


class _Cgroup(NamedTuple):
    """The directories of one container's controllers."""

    cpu: Path
    memory: Path
    is_v2: bool

    def cpu_ns(self) -> int:
        if self.is_v2:
            return _read_field(self.cpu / "cpu.stat", "usage_usec") * 1000
        return int((self.cpu / "cpuacct.usage").read_bytes())

    def memory_bytes(self) -> int:
        """Return the figure of `docker stats`, which is also 0 without a memory controller."""
        usage_file = "memory.current" if self.is_v2 else "memory.usage_in_bytes"
        cache_field = "inactive_file" if self.is_v2 else "total_inactive_file"
        try:
            used = int((self.memory / usage_file).read_bytes())
        except FileNotFoundError:
            return 0
        return max(0, used - _read_field(self.memory / "memory.stat", cache_field))


class LinuxMeters:
    """See `ports.Meters`.  `root` is where /proc and /sys are mounted."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._proc = root / "proc"
        self._mounts = root / "sys/fs/cgroup"
        self._cgroups: dict[str, _Cgroup] = {}

    def host(self) -> Reading:
        """See `Meters`."""
        ticks = (self._proc / "stat").read_text().split(maxsplit=8)[1:8]
        user, nice, system, _idle, _iowait, irq, softirq = map(int, ticks)
        meminfo = self._proc / "meminfo"
        used_kib = _read_field(meminfo, "MemTotal:") - _read_field(meminfo, "MemAvailable:")
        return Reading(
            cpu_ns=(user + nice + system + irq + softirq) * _TICK_NS,
            memory_bytes=used_kib * 1024,
        )

    def containers(self, pids: Mapping[str, int]) -> Mapping[str, Reading]:
        """See `Meters`."""
        previous_cgroups = self._cgroups
        self._cgroups = {}
        readings = {}
        for container_id, pid in pids.items():
            with contextlib.suppress(OSError):
                cgroup = previous_cgroups.get(container_id) or self._find_cgroup(container_id, pid)
                reading = Reading(cpu_ns=cgroup.cpu_ns(), memory_bytes=cgroup.memory_bytes())
                self._cgroups[container_id] = cgroup
                readings[container_id] = reading
        return readings

    async def disk(self, path: str) -> DiskSpace:
        """See `Meters`.  Runs in a thread, because a network file system may hang."""
        space = await asyncio.to_thread(shutil.disk_usage, path)
        return DiskSpace(used_bytes=space.used, total_bytes=space.used + space.free)

    def _find_cgroup(self, container_id: str, pid: int) -> _Cgroup:
        paths = {}
        for line in os.fsdecode((self._proc / f"{pid}/cgroup").read_bytes()).split("\n"):
            # A line reads `ID:CONTROLLERS:/PATH`.  With cgroup v2 it has no controllers.
            controllers, _, path = line.partition(":")[2].partition(":/")
            # An init system in the container moves itself into a cgroup below the container's.
            before, matched_id, after = path.partition(container_id)
            if matched_id:
                container_path = before + matched_id + after.partition("/")[0]
                paths.update(dict.fromkeys(controllers.split(","), container_path))
        if v1 := paths.get("cpuacct"):
            memory = self._mounts / "memory" / paths.get("memory", v1)
            return _Cgroup(self._mounts / "cpuacct" / v1, memory, is_v2=False)
        if v2 := paths.get(""):
            return _Cgroup(self._mounts / v2, self._mounts / v2, is_v2=True)
        raise ProcessLookupError(f"process {pid} is not in container {container_id}")


def _read_field(file: Path, name: str) -> int:
    """Return the number after `name`, in a file with a name and a number on each line."""
    _, found, rest = f"\n{file.read_text()}".partition(f"\n{name} ")
    if not found:
        raise OSError(f"{file} has no {name}")
    return int(rest.split(maxsplit=1)[0])
