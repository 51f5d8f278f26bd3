"""Prometheus servers, which the autoscaler queries."""

from typing import Protocol


class Prometheus(Protocol):
    """A client for instant queries."""

    async def query(self, url: str, expression: str) -> float:
        """Return the one finite number that the query gives.

        Raises UnavailableError, naming the URL.
        """
        ...
