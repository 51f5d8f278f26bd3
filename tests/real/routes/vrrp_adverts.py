"""Exits when one router alone has advertised one priority for longer than an election takes."""

import signal
import socket
from collections import Counter

ETH_P_ALL, ETH_P_IP, VRRP = 0x0003, 0x0800, 112
#: A router takes over after it has missed three or four.
ADVERTS = 6

if __name__ == "__main__":
    signal.alarm(60)
    sender, counts = None, Counter()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)) as link:
        while ADVERTS not in counts.values():
            packet, (_, protocol, *_) = link.recvfrom(64)
            if protocol == ETH_P_IP and packet[9] == VRRP:
                source, destination, priority = packet[12:16], packet[16:20], packet[22]
                if sender != (source, priority):
                    sender, counts = (source, priority), Counter()
                counts[destination] += 1
