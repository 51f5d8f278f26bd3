"""Notifies systemd if it started the daemon (sd_notify(3), sd_watchdog_enabled(3))."""

import asyncio
import os
import socket
from collections.abc import Callable

#: The shortest lease lasts 20 s, of which 5 may have passed.  A restart takes about 6.
_URGENT_TIMEOUT_US = 7_000_000
#: That of the packaged unit.  Whoever raises it has a slow host, and raises the urgent one with it.
_USUAL_TIMEOUT_US = 60_000_000
_PINGS_PER_TIMEOUT = 7


def tell(state: str) -> None:
    """Send systemd a state such as `READY=1` or `WATCHDOG=1`; do nothing without systemd."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notice:
            notice.sendto(state.encode(), f"\0{address[1:]}" if address[0] == "@" else address)


async def feed_watchdog(is_urgent: Callable[[], bool] = lambda: False) -> None:
    """Ping systemd's watchdog until cancelled, so that systemd restarts a daemon that hangs.

    While `is_urgent`, the unit's time-out is shortened.
    """
    asked = os.environ.get("WATCHDOG_USEC", "")
    if not asked.isdecimal() or os.environ.get("WATCHDOG_PID", "") != str(os.getpid()):
        return
    usual_us = timeout_us = int(asked)
    urgent_us = _URGENT_TIMEOUT_US * max(usual_us, _USUAL_TIMEOUT_US) // _USUAL_TIMEOUT_US
    while True:
        wanted_us = min(usual_us, urgent_us) if is_urgent() else usual_us
        tell("WATCHDOG=1" if wanted_us == timeout_us else f"WATCHDOG_USEC={wanted_us}\nWATCHDOG=1")
        timeout_us = wanted_us
        await asyncio.sleep(timeout_us / 1e6 / _PINGS_PER_TIMEOUT)
