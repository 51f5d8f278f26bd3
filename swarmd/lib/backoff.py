"""Exponential back-off with jitter."""

from collections.abc import Callable


class Backoff:
    """Delays that double, with jitter in their upper half so that clients do not retry together."""

    def __init__(
        self, uniform: Callable[[float, float], float], *, first_s: float, most_s: float
    ) -> None:
        self._uniform = uniform
        #: The upper bound of the first delay.
        self.first_s = first_s
        #: The longest delay.
        self.most_s = most_s
        self._bound_s = first_s

    def next_s(self) -> float:
        """Return the delay to wait now, and double the bound for the next one."""
        bound = self._bound_s
        self._bound_s = min(self._bound_s * 2, self.most_s)
        return self._uniform(bound / 2, bound)

    def reset(self) -> None:
        """Begin again after a success."""
        self._bound_s = self.first_s
