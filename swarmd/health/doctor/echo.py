"""Probes an address by TCP, or by ICMP echo of a given size as `ping -M do` does.

ICMP echo needs root, but no external program.
"""

import asyncio
import contextlib
import math
import socket
import struct
from collections.abc import Collection

from swarmd.linux.networking.overlay_sockets import overlay_socket
from swarmd.ports import Seconds

_TRIES = 3
#: Four rounds of ten sizes find the exact byte, even with jumbo frames.
_ROUNDS = 4
_SIZES = 10
_WAIT_S: Seconds = 0.7
#: The kernel asks a second time after one.
_CONNECT_S: Seconds = 2.5
_HEADERS_BYTES = 28
_ECHO = 8
_REPLY = 0
#: Linux, in.h
_MTU_DISCOVER = 10
_DO = 2
_MTU = 14


async def comes_back(host: str, size: int = 0) -> tuple[bool, int]:
    """Ping `host`, and return (whether it replied, packet size).  Size 0 means the path MTU."""
    with _raw_socket(host) as raw:
        try:
            raw.connect((host, 0))
            size = size or raw.getsockopt(socket.IPPROTO_IP, _MTU)
            for _ in range(_TRIES):
                if await _ping(raw, [size]):
                    return True, size
        except OSError:  # no way there, or a packet too long for the first link
            pass
    return False, size


async def largest_size(host: str, fits: int, too_large: int) -> int:
    """The largest ping that `host` answers, between one that it answers and one that it does not.

    A lost ping costs a wait, so each round sends many sizes at once.
    """
    for _ in range(_ROUNDS):
        step = max(1, math.ceil((too_large - fits) / _SIZES))
        sizes = range(fits + step, too_large, step)
        fits = max([fits, *await _answered_sizes(host, sizes)])
        too_large = min(too_large, fits + step)
    return fits


async def connects(host: str, port: int) -> bool:
    """Whether a TCP connection attempt gets a response.  A refusal counts as one."""
    try:
        with overlay_socket(host, socket.SOCK_STREAM) as stream:
            async with asyncio.timeout(_CONNECT_S):
                await asyncio.get_running_loop().sock_connect(stream, (host, port))
    except ConnectionRefusedError:
        return True
    except OSError:  # silence, or a firewall that says no
        return False
    return True


class SocketEcho:
    """The `Echo` port of a real host."""

    connects = staticmethod(connects)
    ping = staticmethod(comes_back)
    find_largest_size = staticmethod(largest_size)


def _raw_socket(host: str) -> socket.socket:
    raw = overlay_socket(host, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    raw.setsockopt(socket.IPPROTO_IP, _MTU_DISCOVER, _DO)
    return raw


async def _answered_sizes(host: str, sizes: Collection[int]) -> set[int]:
    with _raw_socket(host) as raw:
        try:
            raw.connect((host, 0))
            return await _ping(raw, sizes)
        except OSError:  # no way there
            return set()


async def _ping(raw: socket.socket, sizes: Collection[int]) -> set[int]:
    """Send a ping of each size; the sizes that were answered in time."""
    loop = asyncio.get_running_loop()
    name = raw.fileno()
    for size in sizes:
        await loop.sock_sendall(raw, _request(name, size, size - _HEADERS_BYTES))
    waiting = set(sizes)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            while waiting:
                packet = await loop.sock_recv(raw, 1 << 16)
                start = (packet[0] & 15) * 4
                kind, _, _, known, sequence = struct.unpack_from("!BBHHH", packet, start)
                if (kind, known) == (_REPLY, name):
                    waiting.discard(sequence)
    return set(sizes) - waiting


def _request(name: int, number: int, filling: int) -> bytes:
    body = bytes(max(0, filling))
    empty = struct.pack("!BBHHH", _ECHO, 0, 0, name, number)
    total = sum(struct.unpack(f"!{len(empty) // 2}H", empty))
    total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!BBHHH", _ECHO, 0, ~total & 0xFFFF, name, number) + body
