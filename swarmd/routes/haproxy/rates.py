"""Copies the state of the clients' rate limits to a new HAProxy process.

HAProxy's own `peers` feature copies that state only during a soft stop, which `process` avoids.
"""

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence

from swarmd.ports import Seconds
from swarmd.ports.proxy import ProxyRoute
from swarmd.routes.haproxy.limits import list_rate_tables

_Ask = Callable[[Sequence[str]], Awaitable[str]]

#: The copy must be brief, because the first requests of the new process wait for it.
_TIMEOUT_S: Seconds = 0.5
#: The most clients that are copied from one table.  Those who have used most come first.
_MAX_CLIENTS = 1000
#: The most commands that are sent in one line, which must fit into HAProxy's buffer.
_BATCH_SIZE = 50
_ENTRY = re.compile(r" key=([0-9a-f:.]+) .* gpt0=(\d+)")


async def copy_rates(routes: Iterable[ProxyRoute], ask_old: _Ask, ask_new: _Ask) -> None:
    """Copy as much as time allows, because a hung old process must not hold up its successor."""
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_TIMEOUT_S):
            for table in list_rate_tables(routes):
                entries = _ENTRY.findall(await ask_old([f"show table {table}"]))
                entries.sort(key=lambda entry: -int(entry[1]))
                commands = [
                    f"set table {table} key {client} data.gpt0 {full_at}"
                    for client, full_at in entries[:_MAX_CLIENTS]
                ]
                for first in range(0, len(commands), _BATCH_SIZE):
                    await ask_new(commands[first : first + _BATCH_SIZE])
