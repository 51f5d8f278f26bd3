"""Autolock: when the unlock key changes, and its text format.

The format is `SWMKEY-1-<base64 of 32 bytes, without padding>`.

Source: swarmkit manager/encryption (HumanReadableKey), manager/controlapi/cluster.go.
"""

import base64
import binascii

from swarmd.errors import BadRequestError
from swarmd.model.cluster import Lock

KEY_BYTES = 32
_PREFIX = "SWMKEY-1-"


def next_lock(lock: Lock, *, is_wanted: bool, is_rotated: bool, new_key: bytes) -> Lock:
    """Return the lock after autolock is switched or its key rotated.

    If nothing changes, the result is `lock` itself.
    """
    is_switched = is_wanted != bool(lock.key)
    gets_new_key = is_wanted and is_rotated
    if not is_switched and not gets_new_key:
        return lock
    return Lock(key=new_key if is_wanted else b"", number=lock.number + 1)


def unlock_key(lock: Lock) -> str:
    """Return the unlock key as users see it, or "" if autolock is off."""
    if not lock.key:
        return ""
    return _PREFIX + base64.b64encode(lock.key).decode().rstrip("=")


def parse_unlock_key(text: str) -> bytes:
    """Parse an unlock key of any length.  Raises BadRequestError with Docker's message."""
    _, prefix, digits = text.strip().rpartition(_PREFIX)
    padding = "=" * (-len(digits) % 4)
    try:
        key = base64.b64decode(digits + padding, validate=True)
    except ValueError, binascii.Error:
        key = None
    if key is None or not prefix or "=" in digits:
        raise BadRequestError("invalid key string")
    return key
