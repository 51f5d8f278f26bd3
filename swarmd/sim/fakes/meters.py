"""The meters of a simulated host, whose containers use nothing."""

from collections.abc import Mapping

from swarmd.ports import DiskSpace, Reading


class IdleMeters:
    """See `ports.Meters`."""

    def __init__(self) -> None:
        self.disk_space = DiskSpace(total_bytes=100 << 30)

    def host(self) -> Reading:
        """See `Meters`."""
        return Reading()

    def containers(self, pids: Mapping[str, int]) -> Mapping[str, Reading]:
        """See `Meters`."""
        return dict.fromkeys(pids, Reading())

    async def disk(self, path: str) -> DiskSpace:
        """See `Meters`."""
        del path
        return self.disk_space
