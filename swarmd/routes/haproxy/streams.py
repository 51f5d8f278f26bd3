"""Finds the tasks that have open requests, from HAProxy's list of streams.

HAProxy's counters cannot be used for this, because they include WebSockets, which end only when the
task is told to stop.
"""

import re
from collections.abc import Awaitable, Callable, Sequence

#: Matches an age under 11 minutes.  An older request is taken for a stream of events.  Up to
#: HAProxy 2.8 the age includes the time for which the connection was idle before, and `timeout
#: http-keep-alive` allows ten minutes.
_RECENT = r"(?:\d+s|(?:\d|10)m\S*)"
#: A line of `show sess`.  After an upgrade, no analyser (`an`) is left on the response.
_OPEN_REQUEST = re.compile(rf" be=(\S+) srv=([^<\s]+) .* age={_RECENT} .* rp\[(?![^\]]*an=0+h)")
#: A line of `show servers state`.  A slot that has been freed keeps its last address.
_SERVER = re.compile(r"(?m)^\d+ (\S+) \d+ (\S+) (\S+) ")
#: With more backends than this, one command asks for all of them.
_MAX_BACKENDS = 50


async def list_busy_addresses(ask: Callable[[Sequence[str]], Awaitable[str]]) -> set[str]:
    """As `Proxy.list_busy_addresses`, for the process that answers `ask`."""
    slots = set(_OPEN_REQUEST.findall(await ask(["show sess"])))
    if not slots:
        return set()
    commands = [f"show servers state {name}" for name in {backend for backend, _ in slots}]
    state = await ask(["show servers state"] if len(commands) > _MAX_BACKENDS else commands)
    return {address for *slot, address in _SERVER.findall(state) if tuple(slot) in slots}
