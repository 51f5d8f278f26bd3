"""What a simulated proxy counts and logs of its requests."""

from collections.abc import Collection

from swarmd.ports.proxy import RouteKey
from swarmd.ports.traffic import Ending, LoggedRequest, Tally, Traffic

#: The status that the proxy returns when a task gives no valid answer.
STATUSES = {Ending.DROPPED: 502, Ending.INVALID: 502, Ending.TIMED_OUT: 504}
CONNECT_FAILURES = (Ending.REFUSED, Ending.UNREACHABLE)


class TrafficLog:
    """The requests since the last reading."""

    def __init__(self) -> None:
        self._entries: list[tuple[RouteKey, Traffic]] = []

    def record(self, key: RouteKey, request: LoggedRequest, *, is_retried: bool = False) -> None:
        """Count `request.weight` requests.  A cancelled one stands for one that is never answered."""
        count = request.weight
        ended = count if request.ending not in (Ending.CANCELLED, Ending.RATE_LIMITED) else 0
        tally = Tally(
            started=count if request.address else 0,
            requests=ended,
            errors=ended if request.has_failed else 0,
            dropped=count if request.ending in STATUSES else 0,
            unreachable=count if request.ending in CONNECT_FAILURES else 0,
            client_errors=count if request.status // 100 == 4 else 0,
        )
        tasks = {request.address: tally} if request.address else {}
        if count and is_retried:
            self._entries.append((key, Traffic(tasks=tasks)))
        elif count:
            self._entries.append((key, Traffic(total=tally, tasks=tasks, log=(request,))))

    def pop(self, keys: Collection[RouteKey]) -> list[tuple[RouteKey, Traffic]]:
        """As `Proxy.pop_traffic`."""
        entries = self._entries
        self._entries = []
        return [entry for entry in entries if entry[0] in keys]
