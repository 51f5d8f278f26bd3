"""Docker's timestamps: RFC 3339 in UTC, with nanoseconds and without trailing zeros."""

import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from swarmd.ports import Timestamp

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_NANOS_PER_SECOND = 1_000_000_000
#: Go's zero time: "never".
NEVER = "0001-01-01T00:00:00Z"

_RFC3339 = re.compile(
    r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9})\d*)?(Z|[+-]\d\d:\d\d)", re.ASCII
)


def rfc3339(at: Timestamp) -> str:
    """Format a time as `2026-11-21T05:49:43.560938461Z`.  0 becomes Go's zero time."""
    if not at:
        return NEVER
    seconds, nanos = divmod(at, _NANOS_PER_SECOND)
    fraction = f".{nanos:09d}".rstrip("0") if nanos else ""
    return f"{_format_second(seconds)}{fraction}Z"


def rfc3339_fixed(at: Timestamp) -> str:
    """Like `rfc3339`, but always with nine digits, so that log lines align."""
    seconds, nanos = divmod(at, _NANOS_PER_SECOND)
    return f"{_format_second(seconds)}.{nanos:09d}Z"


def parse_rfc3339(text: str) -> Timestamp:
    """Parse a time; 0 for Go's zero time and any before 1970.  Raises ValueError if malformed."""
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise ValueError(f"not a time: {text!r}")
    date_and_time, fraction, zone = match.groups("")
    offset = "+00:00" if zone == "Z" else zone
    since_epoch = datetime.fromisoformat(date_and_time + offset) - _EPOCH
    seconds = since_epoch.days * 86_400 + since_epoch.seconds
    nanos = int(fraction.ljust(9, "0"))
    return max(0, seconds * _NANOS_PER_SECOND + nanos)


@lru_cache(maxsize=4096)
def _format_second(seconds: int) -> str:
    return (_EPOCH + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%S")
