"""The clocks of this machine, and the units that time is given in."""

from typing import Protocol

#: Seconds on a monotonic clock, or a duration.
Seconds = float
#: Nanoseconds since 1970-01-01 UTC.
Timestamp = int


class Clock(Protocol):
    """This machine's two clocks, and its boot id."""

    def monotonic(self) -> Seconds:
        """Return the seconds since an arbitrary moment.  They never decrease within a process."""
        ...

    def wall(self) -> Timestamp:
        """Return the wall clock, which may jump."""
        ...

    def boot(self) -> str:
        """Return an id that changes at each boot of the machine."""
        ...
