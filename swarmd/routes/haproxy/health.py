"""The health path, which tells a load balancer whether to use this node."""

import re

PATH = "/.swarmd/health"
STATE_MAP = "health.map"
_BACKEND = "health"

#: This rule comes before the choice of a route, so it applies to every host.
FRONTEND_RULE = f"use_backend {_BACKEND} if {{ path {PATH} }}"
STATS_COMMAND = f"show stat {_BACKEND} 2 -1"


def build_backend(folder: str) -> str:
    """Return the health path's backend.  It has its own, so that HAProxy counts the checks."""
    answer = 'http-request return status {} content-type text/plain string "{}\\n" hdr cache-control no-store'
    is_draining = f"{{ str(draining),map_str({folder}/{STATE_MAP}) -m str yes }}"
    return (
        f"backend {_BACKEND}\n"
        f"    {answer.format(503, 'draining')} if {is_draining}\n"
        f"    {answer.format(200, 'ok')}\n"
    )


def build_entry(*, is_draining: bool = False) -> str:
    """Return the only line of `STATE_MAP`."""
    return f"draining {'yes' if is_draining else 'no'}"


def has_checks(statistics: str) -> bool:
    """Return whether the answer to `STATS_COMMAND` shows any request for the health path."""
    return bool(re.search(rf"(?m)^{_BACKEND},BACKEND,(?:\d*,){{5}}[1-9]", statistics))
