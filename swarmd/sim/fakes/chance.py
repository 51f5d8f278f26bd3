"""Clock and Random of one simulated process."""

from collections.abc import Sequence
from random import Random as Generator

from swarmd.ports import Seconds, Timestamp
from swarmd.sim.loop import SimLoop

#: The time at which wall clocks start: 2026-01-01.
EPOCH: Timestamp = 1_767_225_600 * 10**9


class SimClock:
    """A host's clocks, which drift, and jump ahead when the host stalls."""

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        #: seconds of this clock per virtual second
        self._rate = 1.0
        #: What the clock showed when its rate was last set.
        self._base_s = 0.0
        #: The virtual time at that moment.
        self._base_at = 0.0
        #: how often the host lost its power
        self.boots = 0
        #: The offset by which somebody has set the wall clock wrong.
        self._wall_offset_s = 0.0
        #: The sum of all jumps.
        self.jumped_s = 0.0

    def monotonic(self) -> Seconds:
        """Return the virtual seconds at this host's rate, plus the seconds that it has jumped."""
        return self._base_s + (self._loop.now - self._base_at) * self._rate

    def wall(self) -> Timestamp:
        """EPOCH plus the elapsed time, including drift, jumps and the offset from `set_wall`."""
        return EPOCH + int((self.monotonic() + self._wall_offset_s) * 1e9)

    def boot(self) -> str:
        """As `Clock.boot`."""
        return f"boot {self.boots}"

    def drift(self, rate: float) -> None:
        """Go faster or slower from now on."""
        self._base_s = self.monotonic()
        self._base_at = self._loop.now
        self._rate = rate

    def set_wall(self, by_s: Seconds) -> None:
        """Offset the wall clock by `by_s`, as a time server or `date` would."""
        self._wall_offset_s = by_s

    def jump(self, by_s: Seconds) -> None:
        """Advance the clock as if the host had stalled for `by_s`; incoming messages stay queued."""
        self._base_s += by_s
        self.jumped_s += by_s


class SimRandom:
    """A process's own random stream, so that its draws do not affect other processes."""

    def __init__(self, seed: str) -> None:
        self._generator = Generator(seed)

    def uniform(self, low: float, high: float) -> float:
        """As `Random.uniform`."""
        return self._generator.uniform(low, high)

    def below(self, count: int) -> int:
        """As `Random.below`."""
        return self._generator.randrange(count)

    def shuffled[T](self, items: Sequence[T]) -> list[T]:
        """As `Random.shuffled`."""
        return self._generator.sample(items, len(items))

    def token(self, size_bytes: int) -> bytes:
        """As `Random.token`, but not unguessable."""
        return self._generator.randbytes(size_bytes)
