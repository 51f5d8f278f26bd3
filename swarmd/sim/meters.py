"""Simulated measurements: the meters of a host, whose containers use nothing, and Prometheus."""

from collections.abc import Mapping

from swarmd.errors import UnavailableError
from swarmd.ports import DiskSpace, Reading


class IdleMeters:
    """See `ports.Meters`."""

    def host(self) -> Reading:
        """See `Meters`."""
        return Reading()

    def containers(self, pids: Mapping[str, int]) -> Mapping[str, Reading]:
        """See `Meters`."""
        return dict.fromkeys(pids, Reading())

    async def disk(self, path: str) -> DiskSpace:
        """See `Meters`."""
        del path
        return DiskSpace(total_bytes=100 << 30)


class SimPrometheus:
    """See `ports.Prometheus`."""

    def __init__(self) -> None:
        #: by expression; any other query fails
        self.results: dict[str, float] = {}

    async def query(self, url: str, expression: str) -> float:
        """See `Prometheus`."""
        if expression not in self.results:
            raise UnavailableError(f"Prometheus at {url} does not answer")
        return self.results[expression]
