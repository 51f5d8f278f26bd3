"""Measures work by turns of the event loop, which no busy machine changes."""

import asyncio
import contextlib
from collections.abc import Iterator, Sized


@contextlib.contextmanager
def count_per_turn(results: Sized) -> Iterator[list[int]]:
    """Provide a list of how much `results` has grown in each turn.  Virtual time stands still."""
    loop = asyncio.get_running_loop()
    counts: list[int] = []
    seen = len(results)

    def count() -> None:
        nonlocal seen, handle
        counts.append(len(results) - seen)
        seen = len(results)
        handle = loop.call_soon(count)

    handle = loop.call_soon(count)
    try:
        yield counts
    finally:
        counts.append(len(results) - seen)
        handle.cancel()
