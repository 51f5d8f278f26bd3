"""Lets a client that has closed its sending side wait for a late answer.

NAT needs the connection's conntrack entry, which by default expires a minute after such a close.
"""

import logging

from swarmd.ports import Kernel

log = logging.getLogger(__name__)


async def keep_half_closed(kernel: Kernel, pid: int = 0) -> None:
    """Raise the conntrack timeout of half-closed connections, on the host or in container `pid`.

    A failure is logged, and leaves the default in place.
    """
    try:
        await kernel.keep_half_closed(pid=pid)
    except ProcessLookupError:
        pass  # The container has ended.
    except OSError as error:
        log.info(
            "could not raise nf_conntrack_tcp_timeout_close_wait",
            extra={"pid": pid, "reason": str(error)},
        )
