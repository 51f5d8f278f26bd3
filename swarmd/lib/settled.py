"""Lets callers wait until a loop has applied their change."""

from swarmd.lib.bell import Broadcast


class Settled:
    """Counts the changes that a loop was given, and those that it has applied.

    A caller announces a change with `tell`, and then calls `wait`.  The loop calls `begin` before
    each iteration, and passes the result to `end` afterwards.  A failed iteration does not call
    `end`, and the next iteration applies the failed one's changes too.
    """

    def __init__(self) -> None:
        self._requested = 0
        self._applied = 0
        #: Notified at each `end`.
        self._iteration_ended = Broadcast()

    def tell(self) -> None:
        """Count a new change for the loop to apply."""
        self._requested += 1

    def begin(self) -> int:
        """Return the number of the newest change, to be passed to `end`."""
        return self._requested

    def end(self, number: int) -> None:
        """Mark all changes up to `number` as applied."""
        self._applied = max(self._applied, number)
        self._iteration_ended.notify()

    async def wait(self) -> None:
        """Wait, without a timeout, until all changes counted so far are applied."""
        newest = self._requested
        while self._applied < newest:
            await self._iteration_ended.wait()
