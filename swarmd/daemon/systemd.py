"""Notifies systemd if it started the daemon (sd_notify(3), sd_watchdog_enabled(3))."""

import asyncio
import os
import re
import socket
from collections.abc import Callable
from pathlib import Path

#: The watchdog's timeout while a lease is at stake.  The shortest lease lasts 20 s, of which 5 may
#: have passed, and a restart takes about 5.
_URGENT_TIMEOUT_US = 7_000_000
#: The timeout of the packaged unit.  An operator who raises it has a slow host, so the urgent
#: timeout grows in proportion.
_USUAL_TIMEOUT_US = 60_000_000
_PINGS_PER_TIMEOUT = 7
#: A ping that is delayed by more than this shows that the host is busy.
_LATE_PING_S = 2.0
#: How long the host counts as busy after a late ping or a shortage of memory.
_BUSY_S = 600.0
_MEMORY_PRESSURE = Path("/proc/pressure/memory")
#: The host is thrashing if all processes waited for memory for more than this share of the last ten
#: seconds.
_MAX_STALLED_PERCENT = 10.0


def tell(state: str) -> None:
    """Send systemd a state such as `READY=1` or `WATCHDOG=1`; do nothing without systemd."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notice:
            if address.startswith("@"):  # This is a socket in the abstract namespace.
                address = f"\0{address[1:]}"
            notice.sendto(state.encode(), address)


def _is_thrashing() -> bool:
    try:
        stalled = re.search(r"^full avg10=([\d.]+)", _MEMORY_PRESSURE.read_text(), re.MULTILINE)
    except OSError:  # This kernel does not measure memory pressure.
        return False
    return stalled is not None and float(stalled[1]) > _MAX_STALLED_PERCENT


async def feed_watchdog(is_urgent: Callable[[], bool] = lambda: False) -> None:
    """Ping systemd's watchdog until cancelled, so that systemd restarts a daemon that hangs.

    While `is_urgent` returns true, the unit's timeout is shortened.  That is skipped on a host that
    has just been too busy to ping in time, or short of memory, because a restart there would take
    longer than the stall.
    """
    configured_us = os.environ.get("WATCHDOG_USEC", "")
    if not configured_us.isdecimal() or os.environ.get("WATCHDOG_PID", "") != str(os.getpid()):
        return
    usual_us = int(configured_us)
    timeout_us = usual_us
    urgent_us = _URGENT_TIMEOUT_US * max(usual_us, _USUAL_TIMEOUT_US) // _USUAL_TIMEOUT_US
    loop = asyncio.get_running_loop()
    busy_until = 0.0
    while True:
        is_shortened = is_urgent() and loop.time() >= busy_until
        next_timeout_us = min(usual_us, urgent_us) if is_shortened else usual_us
        if next_timeout_us == timeout_us:
            tell("WATCHDOG=1")
        else:
            tell(f"WATCHDOG_USEC={next_timeout_us}\nWATCHDOG=1")
        timeout_us = next_timeout_us
        due_at = loop.time() + timeout_us / 1e6 / _PINGS_PER_TIMEOUT
        await asyncio.sleep(due_at - loop.time())
        if loop.time() - due_at > _LATE_PING_S or (is_shortened and _is_thrashing()):
            busy_until = loop.time() + _BUSY_S
