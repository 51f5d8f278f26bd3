"""The helpers of `test_streams` that other tests use too."""

import struct

STAMP = b"2026-11-24T09:22:47.000000001Z "
AT = 1795512167_000000001


def frame(stream: int, payload: bytes) -> bytes:
    return struct.pack(">BxxxI", stream, len(payload)) + payload
