"""Pauses during work on thousands of ports, so that a manager does not miss its heartbeats."""

import asyncio

#: Each step of the work takes a few milliseconds for this many ports.
_PORTS_PER_PAUSE = 500
#: A heartbeat needs several iterations of the event loop, so `sleep(0)` would not be enough.
_PAUSE_S = 0.01


async def pause_after(port_count: int) -> None:
    """Let the daemon's other loops run, if the last step handled many ports."""
    if port_count >= _PORTS_PER_PAUSE:
        await asyncio.sleep(_PAUSE_S)


async def pause_between(done: int) -> None:
    """Pause at regular intervals in a loop over ports; `done` counts the ports handled so far."""
    if done % _PORTS_PER_PAUSE == 0:
        await pause_after(done)
