"""Notifies systemd if it started the daemon (sd_notify(3), sd_watchdog_enabled(3))."""

import asyncio
import os
import re
import socket
from collections.abc import Callable
from pathlib import Path

#: The shortest lease lasts 20 s, of which 5 may have passed.  Starting again takes about 5.
_URGENT_TIMEOUT_US = 7_000_000
#: That of the packaged unit.  Whoever raises it has a slow host, and raises the urgent one with it.
_USUAL_TIMEOUT_US = 60_000_000
_PINGS_PER_TIMEOUT = 7
_LATE_PING_S = 2.0
_BUSY_S = 600.0
_MEMORY_PRESSURE = Path("/proc/pressure/memory")
#: Of the last ten seconds, in which all processes waited for memory.
_MAX_STALLED_PERCENT = 10.0


def tell(state: str) -> None:
    """Send systemd a state such as `READY=1` or `WATCHDOG=1`; do nothing without systemd."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notice:
            notice.sendto(state.encode(), f"\0{address[1:]}" if address[0] == "@" else address)


def _is_thrashing() -> bool:
    try:
        stalled = re.search(r"^full avg10=([\d.]+)", _MEMORY_PRESSURE.read_text(), re.MULTILINE)
    except OSError:  # the kernel does not count it
        return False
    return stalled is not None and float(stalled[1]) > _MAX_STALLED_PERCENT


async def feed_watchdog(is_urgent: Callable[[], bool] = lambda: False) -> None:
    """Ping systemd's watchdog until cancelled, so that systemd restarts a daemon that hangs.

    While `is_urgent`, the unit's time-out is shortened.  Not on a host that has just been too busy to
    ping in time, or short of memory: there a restart would take longer than the stall.
    """
    asked = os.environ.get("WATCHDOG_USEC", "")
    if not asked.isdecimal() or os.environ.get("WATCHDOG_PID", "") != str(os.getpid()):
        return
    usual_us = timeout_us = int(asked)
    urgent_us = _URGENT_TIMEOUT_US * max(usual_us, _USUAL_TIMEOUT_US) // _USUAL_TIMEOUT_US
    loop = asyncio.get_running_loop()
    busy_until = 0.0
    while True:
        is_short = is_urgent() and loop.time() >= busy_until
        wanted_us = min(usual_us, urgent_us) if is_short else usual_us
        tell("WATCHDOG=1" if wanted_us == timeout_us else f"WATCHDOG_USEC={wanted_us}\nWATCHDOG=1")
        timeout_us = wanted_us
        due_at = loop.time() + timeout_us / 1e6 / _PINGS_PER_TIMEOUT
        await asyncio.sleep(due_at - loop.time())
        if loop.time() - due_at > _LATE_PING_S or (is_short and _is_thrashing()):
            busy_until = loop.time() + _BUSY_S
