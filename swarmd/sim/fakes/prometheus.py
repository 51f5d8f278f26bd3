"""A Prometheus whose results the test sets."""

from swarmd.errors import UnavailableError


class SimPrometheus:
    """See `ports.Prometheus`."""

    def __init__(self) -> None:
        #: The result of each expression. Any other query fails.
        self.results: dict[str, float] = {}

    async def query(self, url: str, expression: str) -> float:
        """See `Prometheus`."""
        if expression not in self.results:
            raise UnavailableError(f"Prometheus at {url} does not answer")
        return self.results[expression]
