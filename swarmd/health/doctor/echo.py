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

_PING_ATTEMPTS = 3
#: Four rounds of ten sizes each find the exact byte, even with jumbo frames.
_ROUNDS = 4
#: How many sizes one round tries at once.
_SIZES_PER_ROUND = 10
_REPLY_TIMEOUT_S: Seconds = 0.7
#: Long enough for the kernel to repeat the connection attempt, which it does after a second.
_CONNECT_TIMEOUT_S: Seconds = 2.5
#: The IPv4 header and the ICMP header.
_HEADERS_BYTES = 28
#: The ICMP types of an echo request and its reply.
_ICMP_ECHO = 8
_ICMP_ECHO_REPLY = 0
#: The socket options and their value from Linux's in.h.
_IP_MTU_DISCOVER = 10
_IP_PMTUDISC_DO = 2
_IP_MTU = 14


async def comes_back(host: str, size: int = 0) -> tuple[bool, int]:
    """Ping `host`, and return (whether it replied, packet size).  Size 0 means the path MTU."""
    with _open_raw_socket(host) as raw:
        try:
            raw.connect((host, 0))
            size = size or raw.getsockopt(socket.IPPROTO_IP, _IP_MTU)
            for _ in range(_PING_ATTEMPTS):
                if await _ping(raw, [size]):
                    return True, size
        except OSError:  # there is no route, or the packet is too long for the first link
            pass
    return False, size


async def largest_size(host: str, fits: int, too_large: int) -> int:
    """Return the size of the largest ping that `host` answers, from `fits` up to `too_large`.

    A lost ping costs a wait, so each round sends many sizes at once.
    """
    for _ in range(_ROUNDS):
        step = max(1, math.ceil((too_large - fits) / _SIZES_PER_ROUND))
        sizes = range(fits + step, too_large, step)
        fits = max([fits, *await _list_answered_sizes(host, sizes)])
        too_large = min(too_large, fits + step)
    return fits


async def connects(host: str, port: int) -> bool:
    """Return whether a TCP connection attempt gets a response.  A refusal counts as one."""
    try:
        with overlay_socket(host, socket.SOCK_STREAM) as stream:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(stream, (host, port))
    except ConnectionRefusedError:
        return True
    except OSError:  # a timeout, or a firewall has rejected it
        return False
    return True


class SocketEcho:
    """The `Echo` port of a real host."""

    connects = staticmethod(connects)
    ping = staticmethod(comes_back)
    find_largest_size = staticmethod(largest_size)


def _open_raw_socket(host: str) -> socket.socket:
    raw = overlay_socket(host, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    raw.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_DO)
    return raw


async def _list_answered_sizes(host: str, sizes: Collection[int]) -> set[int]:
    with _open_raw_socket(host) as raw:
        try:
            raw.connect((host, 0))
            return await _ping(raw, sizes)
        except OSError:  # there is no route
            return set()


async def _ping(raw: socket.socket, sizes: Collection[int]) -> set[int]:
    """Send a ping of each size, and return the sizes that were answered in time."""
    loop = asyncio.get_running_loop()
    identifier = raw.fileno()
    for size in sizes:
        await loop.sock_sendall(raw, _build_echo_request(identifier, size, size - _HEADERS_BYTES))
    waiting = set(sizes)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_REPLY_TIMEOUT_S):
            while waiting:
                packet = await loop.sock_recv(raw, 1 << 16)
                ip_header_bytes = (packet[0] & 0x0F) * 4  # IHL, in 32-bit words
                icmp_type, _, _, reply_identifier, sequence = struct.unpack_from(
                    "!BBHHH", packet, ip_header_bytes
                )
                if (icmp_type, reply_identifier) == (_ICMP_ECHO_REPLY, identifier):
                    waiting.discard(sequence)
    return set(sizes) - waiting


def _build_echo_request(identifier: int, sequence: int, padding_bytes: int) -> bytes:
    body = bytes(max(0, padding_bytes))
    header = struct.pack("!BBHHH", _ICMP_ECHO, 0, 0, identifier, sequence)
    # This is the Internet checksum (RFC 1071). The body is all zeros, and adds nothing to it.
    total = sum(struct.unpack(f"!{len(header) // 2}H", header))
    total = (total & 0xFFFF) + (total >> 16)
    return struct.pack("!BBHHH", _ICMP_ECHO, 0, ~total & 0xFFFF, identifier, sequence) + body
