"""Caches results computed from immutable objects."""

import weakref
from collections.abc import Callable


class Memo[K, V]:
    """Caches the results of a pure function by the identity of its argument.

    Records are shared, immutable and expensive to compare.  A result is kept as long as its
    argument lives, so the cache grows only with the live objects.  A result must not refer to its
    argument.
    """

    def __init__(self, make: Callable[[K], V]) -> None:
        self._make = make
        #: The results by the id of their argument.  The weak reference deletes its own entry when
        #: the argument dies, and is stored only to keep it alive.
        self._known: dict[int, tuple[weakref.ref[K], V]] = {}

    def __call__(self, value: K) -> V:
        """Return `make(value)`, from the cache if possible."""
        identity = id(value)
        entry = self._known.get(identity)
        if entry is None:
            reference = weakref.ref(value, lambda _: self._known.pop(identity, None))
            entry = reference, self._make(value)
            self._known[identity] = entry
        _, result = entry
        return result

    def __len__(self) -> int:
        return len(self._known)
