"""Which layers of a stack's images the manager has."""

import time
from collections.abc import Sequence

from swarmd.client.http import ApiError, Client, path
from swarmd.engine.built import count_known
from swarmd.errors import ErrorCode, PreconditionError

#: A build from the cache takes less.  During a longer one, the manager may prune, or be replaced.
_MAX_AGE_S = 1.0


class KnownLayers:
    """Reuses a recent answer, because the manager's engine lists all its images for each.

    It asks at once, so that a refusal comes before the build.  Raises SwarmError.
    """

    def __init__(self, client: Client, stack: str) -> None:
        self._client = client
        self._target = path("swarmd", "stacks", stack, "layers")
        self._chains: set[str] = set()
        #: a manager before 0.5 reads only gzip
        self.reads_zstd = False
        self._fetched_at = 0.0
        self._is_outdated = False
        self._fetch()

    def count(self, layers: Sequence[str]) -> int:
        """How many of the lowest layers the manager has.  The caller is to send the others."""
        if self._is_outdated or time.perf_counter() - self._fetched_at > _MAX_AGE_S:
            self._fetch()
        known = count_known(layers, self._chains)
        self._is_outdated = known < len(layers)
        return known

    def _fetch(self) -> None:
        try:
            answer = self._client.get(self._target)
        except ApiError as error:
            if error.code is not ErrorCode.UNKNOWN_CALL:
                raise
            raise PreconditionError(
                f"the daemon at {self._client.host} takes no built images: upgrade swarmd on all managers"
            ) from error
        self._chains = set(answer["Chains"])
        self.reads_zstd = "zstd" in answer.get("Compressions", ())
        self._fetched_at = time.perf_counter()
