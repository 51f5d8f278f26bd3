"""Merges several sources by time, with only one piece (a list of lines) of each in memory.

It compares the ends of pieces, not their lines, because most lines of a search match nothing.
"""

import bisect
import contextlib
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable


class Source[T]:
    """A stream of items in the order of time.

    The stream is not read until the merge has reached the timestamp `begins`.
    """

    def __init__(self, pieces: AsyncGenerator[list[T]], begins: bytes = b"") -> None:
        self.pieces = pieces
        self.begins = begins
        #: The items that were read and not yet passed on.
        self.held: list[T] = []

    async def fill(self) -> bool:
        """Read until `held` has an item.  Return False at the end of the source."""
        while not self.held:
            if (piece := await anext(self.pieces, None)) is None:
                return False
            self.held = piece
        return True


async def rounds[T](
    sources: Iterable[Source[T]], stamp_of: Callable[[T], bytes]
) -> AsyncGenerator[list[tuple[Source[T], list[T]]]]:
    """Yield the items in *rounds*, each a list of (source, items) for the next span of time.

    No item of a round is later than an item of the next round, so the caller only has to sort each
    round.  If a source's clock went back, its items are yielded late, but none is lost.  `stamp_of`
    returns an item's timestamp.  Every source that was opened is closed at the end.
    """
    waiting = deque(sorted(sources, key=lambda source: source.begins))
    active: list[Source[T]] = []
    try:
        while True:
            active = [source for source in active if await source.fill()]
            if not (active or waiting):
                break
            # No active source has an unread item before this time, so the round ends there.
            end = min((stamp_of(source.held[-1]) for source in active), default=None)
            if end is None or (waiting and waiting[0].begins <= end):
                active.append(waiting.popleft())
                continue
            taken = []
            for source in active:
                held = source.held
                if stamp_of(held[-1]) <= end:
                    count = len(held)
                else:
                    count = bisect.bisect_right(held, end, key=stamp_of)
                if count:
                    taken.append((source, held[:count]))
                    source.held = held[count:]
            yield taken
    finally:
        async with contextlib.AsyncExitStack() as stack:
            for source in active:
                stack.push_async_callback(source.pieces.aclose)
