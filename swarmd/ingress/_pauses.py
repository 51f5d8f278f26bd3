"""Interrupts the work on thousands of ports, which would make a manager miss its heartbeats."""

import asyncio

#: So many ports take a few milliseconds in each step of the work.
_PORTION = 500
#: A heartbeat needs several turns of the event loop, so a single one would not do.
_PAUSE_S = 0.01


async def pause_after(port_count: int) -> None:
    """Let the daemon's other loops run, if the last step may have concerned a portion of ports."""
    if port_count >= _PORTION:
        await asyncio.sleep(_PAUSE_S)


async def pause_between(done: int) -> None:
    """In a loop over ports, of which so many are done, pause after each portion."""
    if done % _PORTION == 0:
        await pause_after(done)
