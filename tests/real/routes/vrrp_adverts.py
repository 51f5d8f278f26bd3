"""Exits when one router alone has advertised one priority for longer than an election takes."""

import signal
import socket
from collections import Counter

ETH_P_ALL = 0x0003
ETH_P_IP = 0x0800
VRRP = 112
#: A router takes over after it has missed three or four.
ADVERTS = 6

if __name__ == "__main__":
    signal.alarm(60)
    sender = None
    counts = Counter()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)) as link:
        while ADVERTS not in counts.values():
            packet, (_, protocol, *_) = link.recvfrom(64)
            if protocol == ETH_P_IP and packet[9] == VRRP:
                source = packet[12:16]
                destination = packet[16:20]
                priority = packet[22]
                if sender != (source, priority):
                    sender = (source, priority)
                    counts = Counter()
                counts[destination] += 1
