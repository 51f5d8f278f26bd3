"""The kernel's counters of CPU time, memory and disk space."""

from collections.abc import Mapping
from typing import Protocol

import msgspec


class Reading(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The counters of a container or a host at one moment."""

    #: CPU time since it started, summed over all cores
    cpu_ns: int = 0
    #: without file cache that the kernel can reclaim
    memory_bytes: int = 0


class DiskSpace(msgspec.Struct, frozen=True, kw_only=True):
    """The space of one file system."""

    used_bytes: int = 0
    #: used plus available; blocks reserved for root do not count, as in `df`
    total_bytes: int = 0

    @property
    def free_bytes(self) -> int:
        """What can still be written."""
        return self.total_bytes - self.used_bytes


class Meters(Protocol):
    """Reads counters that the kernel keeps anyway."""

    def host(self) -> Reading:
        """Read the counters of the whole host.  Raises OSError."""
        ...

    def containers(self, pids: Mapping[str, int]) -> Mapping[str, Reading]:
        """Return the readings by container id, given each container's main process.

        A container is left out if it has exited or its cgroup cannot be read.
        """
        ...

    async def disk(self, path: str) -> DiskSpace:
        """Return the space of the file system that holds `path`.  Raises OSError."""
        ...
