"""Simulated monitoring: the meters of a host, whose containers use nothing, Prometheus, and receivers."""

import asyncio
from collections.abc import Mapping

from swarmd.errors import PartlyDeliveredError, UnavailableError
from swarmd.ports import DiskSpace, Reading, Seconds
from swarmd.ports.notifier import Message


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


class SimNotifier:
    """See `ports.notifier.Notifier`."""

    def __init__(self) -> None:
        #: by address: what has arrived, and when
        self.received: dict[str, list[tuple[Seconds, Message]]] = {}
        #: by address: after how long an attempt fails
        self.down: dict[str, Seconds] = {}
        #: addresses with a second target that refuses all messages
        self.half_wrong: set[str] = set()

    async def check(self, address: str) -> str:
        """See `Notifier`."""
        if not address.startswith("json://"):
            raise UnavailableError("Unsupported URL")
        return "JSON"

    async def send(self, address: str, message: Message) -> None:
        """See `Notifier`."""
        await asyncio.sleep(self.down.get(address, 1.0))
        if address in self.down:
            raise UnavailableError("Connection refused")
        self.received.setdefault(address, []).append((asyncio.get_running_loop().time(), message))
        if address in self.half_wrong:
            raise PartlyDeliveredError("no such user")
