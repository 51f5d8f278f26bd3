"""Decides how long a batch waits for more writes (group commit).

A commit costs the managers several times as much as one more write in it.  Writers who were just
answered often write again, so the next batch waits briefly for them.  A single writer never waits,
and neither does the first write after a pause.
"""

from swarmd.ports import Seconds

#: A batch waits this long for each writer of the last commit, counted from that commit.
EACH_S: Seconds = 0.002
#: The longest wait, also counted from the last commit.
LONGEST_S: Seconds = 0.02


class Batching:
    """Remembers how many writers were active at the last commit."""

    def __init__(self, most_writes: int) -> None:
        self._max_writes = most_writes
        self._expected_writers = 0
        self._deadline: Seconds = 0.0

    def committed(self, writers: int, now: Seconds) -> None:
        """Record a commit.  `writers` counts the callers that were in it or wait for the next."""
        self._expected_writers = min(writers, self._max_writes)
        self._deadline = now + min(EACH_S * writers, LONGEST_S)

    def wait_s(self, writers: int, now: Seconds) -> Seconds:
        """Return how much longer a batch with this many writers should wait, or 0 if it is due."""
        is_single_writer = self._expected_writers <= 1
        have_all_arrived = writers >= self._expected_writers
        if is_single_writer or have_all_arrived:
            return 0.0
        return max(0.0, self._deadline - now)
