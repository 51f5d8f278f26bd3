"""Randomness: for choices and for ids that nobody can guess."""

from collections.abc import Sequence
from typing import Protocol


class Random(Protocol):
    """Seedable randomness.  Ids that need to be unguessable come from `token`."""

    def uniform(self, low: float, high: float) -> float:
        """Return a float in [low, high)."""
        ...

    def below(self, count: int) -> int:
        """Return an integer in [0, count)."""
        ...

    def shuffled[T](self, items: Sequence[T]) -> list[T]:
        """Return the items in a random order."""
        ...

    def token(self, size_bytes: int) -> bytes:
        """Return unguessable bytes."""
        ...
