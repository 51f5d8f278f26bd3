"""Caches results computed from immutable objects."""

import weakref
from collections.abc import Callable
from typing import Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class Memo(Generic[K, V]):
    """Caches the results of a pure function by the identity of its argument.

    Records are shared, immutable and expensive to compare.  A result is kept as long as its
    argument lives, so the cache grows only with the live objects.  A result must not refer to its
    argument.
    """

    def __init__(self, make: Callable[[K], V]) -> None:
        self._make = make
        #: by id of the object
        self._known: dict[int, tuple[weakref.ref[K], V]] = {}

    def __call__(self, value: K) -> V:
        """Return `make(value)`, from the cache if possible."""
        identity = id(value)
        known = self._known.get(identity)
        if known is None:
            gone = weakref.ref(value, lambda _: self._known.pop(identity, None))
            known = self._known[identity] = gone, self._make(value)
        return known[1]

    def __len__(self) -> int:
        return len(self._known)
