"""Tracks which layers of a stack's images the manager already has."""

import time
from collections.abc import Sequence

from swarmd.client.http import Client, path
from swarmd.engine.built import count_known

#: How long an answer is reused.  A fully cached build takes less time.  During a longer build, the
#: manager may prune images or be replaced.
_MAX_AGE_S = 1.0


class KnownLayers:
    """Caches the manager's list of layers, because its engine lists all images to produce it.

    The constructor fetches the list at once, so that a refusal comes before the build.  Raises
    SwarmError.
    """

    def __init__(self, client: Client, stack: str) -> None:
        self._client = client
        self._target = path("swarmd", "stacks", stack, "layers")
        self._chains: set[str] = set()
        self._fetched_at = 0.0
        self._is_outdated = False
        self._fetch()

    def count(self, layers: Sequence[str]) -> int:
        """Return how many of the lowest layers the manager has.  The caller must send the others."""
        if self._is_outdated or time.perf_counter() - self._fetched_at > _MAX_AGE_S:
            self._fetch()
        known_count = count_known(layers, self._chains)
        self._is_outdated = known_count < len(layers)
        return known_count

    def _fetch(self) -> None:
        answer = self._client.get(self._target)
        self._chains = set(answer["Chains"])
        self._fetched_at = time.perf_counter()
