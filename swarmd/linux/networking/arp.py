"""Finds who has an IPv4 address on a link, with RFC 5227 probes, which change no ARP cache."""

import asyncio
import contextlib
import socket
import struct
from collections.abc import Collection

_ETH_P_ARP = 0x0806
_ETH_P_IP = 0x0800
_ETHERNET = 1
_REQUEST = 1
_REPLY = 2
#: Types and lengths of the addresses, the operation, then MAC and IP of the sender and the target.
_PACKET = struct.Struct("!HHBBH6s4s6s4s")
_BROADCAST = b"\xff" * 6
_ATTEMPTS = 3
_WAIT_S = 0.2


async def probe(interface: str, addresses: Collection[str]) -> dict[str, set[str]]:
    """Return the MAC addresses that answer for each address.  Raises OSError."""
    owners: dict[str, set[str]] = {address: set() for address in addresses}
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:
        link.bind((interface, _ETH_P_ARP))
        link.setblocking(False)
        *_, link_type, own_mac = link.getsockname()
        if link_type != _ETHERNET:
            raise OSError(f"{interface} has no ARP: choose an address in an Ethernet network")
        head = (_ETHERNET, _ETH_P_IP, 6, 4, _REQUEST, own_mac, bytes(4), bytes(6))
        for _ in range(_ATTEMPTS):
            for address in addresses:
                packet = _PACKET.pack(*head, socket.inet_aton(address))
                link.sendto(packet, (interface, _ETH_P_ARP, 0, 0, _BROADCAST))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_WAIT_S):
                    await _read_replies(link, owners)
    return owners


async def _read_replies(link: socket.socket, owners: dict[str, set[str]]) -> None:
    while True:
        packet = await asyncio.get_running_loop().sock_recv(link, _PACKET.size)
        if len(packet) == _PACKET.size:
            *_, operation, mac, sender, _, _ = _PACKET.unpack(packet)
            if operation == _REPLY and (address := socket.inet_ntoa(sender)) in owners:
                owners[address].add(mac.hex(":"))
