"""Frames: a big-endian u32 length, then that many bytes.

The length is checked before memory is allocated, so a false length costs nothing.  This module does
no I/O; `streams` reads the socket.
"""

import struct

from swarmd.errors import WireError

#: The longest frame.  A Raft snapshot's chunk or a large assignment fits many times over.
MAX_FRAME_BYTES = 16 * 1024 * 1024

_LENGTH = struct.Struct(">I")


def frame_header(size_bytes: int) -> bytes:
    """Return the length prefix for a frame of this size."""
    assert size_bytes <= MAX_FRAME_BYTES, f"a frame of {size_bytes} bytes is too long to be sent"
    return _LENGTH.pack(size_bytes)


class FrameDecoder:
    """Cuts a stream of bytes into frames."""

    def __init__(self, most_bytes: int = MAX_FRAME_BYTES) -> None:
        #: The longest frame that is accepted.
        self._max_bytes = most_bytes
        #: The received bytes that do not make a whole frame yet.
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray | memoryview) -> list[bytes]:
        """Return the frames that `data` completes, in order, including empty ones.

        Raises WireError if a header announces a frame that is too long.  The stream is then
        unusable.
        """
        self._buffer += data
        frames: list[bytes] = []
        offset = 0
        while len(self._buffer) - offset >= _LENGTH.size:
            (size,) = _LENGTH.unpack_from(self._buffer, offset)
            if size > self._max_bytes:
                raise WireError(
                    f"a frame of {size} bytes was announced; the limit is {self._max_bytes}"
                )
            end = offset + _LENGTH.size + size
            if len(self._buffer) < end:
                break
            frames.append(bytes(self._buffer[offset + _LENGTH.size : end]))
            offset = end
        del self._buffer[:offset]
        return frames
