"""Reads and forges packets between the hosts of a lab, as anybody on the way could."""

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from tests.real.swarm import RealSwarm
from tools.lab.waits import stretch

SECRET = "nobody-between-the-hosts-reads-this"
#: Listens to a card until its input ends.  A client's own packets do not count.
_TAP = """
import collections, json, select, socket, sys
secret, port, client = sys.argv[1].encode(), int(sys.argv[2]), socket.inet_aton(sys.argv[3])
tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.ntohs(3))
tap.setsockopt(socket.SOL_SOCKET, 33, 1 << 26)  # SO_RCVBUFFORCE
tap.bind(("eth0", 0))
print("listening", flush=True)
counts = collections.Counter()
while tap in select.select([tap, sys.stdin], [], [])[0]:
    frame = tap.recv(65535)
    is_ipv4 = frame[12:14] == b"\\x08\\0"
    if is_ipv4 and client in (frame[26:30], frame[30:34]):
        continue
    ports = (frame[34:36], frame[36:38]) if is_ipv4 else (frame[54:56], frame[56:58])
    is_icmp_error = is_ipv4 and frame[23] == 1 and frame[34] in (3, 11)
    quotes_vxlan = is_icmp_error and frame[64:66] == (4789).to_bytes(2, "big")
    counts["readable"] += secret in frame or quotes_vxlan
    counts["vxlan"] += (4789).to_bytes(2, "big") == ports[1]
    counts["tunnel"] += port.to_bytes(2, "big") in ports
    counts["fragments"] += is_ipv4 and bool(frame[20] & 0x20)
print(json.dumps(counts))
"""
#: Sends a frame to a host over IPv4, with another host's address.
_FORGE = """
import socket, sys
frame = bytes.fromhex("ff" * 6 + sys.argv[3].replace(":", "") + "88b5") + bytes(46)
header = b"\\x08\\0\\0\\0" + (int(sys.argv[2]) << 8).to_bytes(4, "big")
sender = socket.socket(type=socket.SOCK_DGRAM)
sender.setsockopt(socket.SOL_IP, 19, 1)  # IP_TRANSPARENT
sender.bind((sys.argv[4], 0))
sender.sendto(header + frame, (sys.argv[1], 4789))
"""
_FORGED_MAC = "02:00:00:00:00:99"


def takes_clear_frames(swarm: RealSwarm, network: str) -> bool:
    """Whether a network's bridge on the first host learns the sender of an unencrypted frame.

    The frame has the second host's address.
    """
    form = '{{index .Options "com.docker.network.driver.overlay.vxlanid_list"}}'
    vni = swarm.docker(1, "network", "inspect", "-f", form, network).strip()
    forget = ["bridge", "fdb", "del", _FORGED_MAC, "dev", f"swx{vni}", "master"]
    swarm.lab.run(swarm.host(1), forget, is_checked=False)
    sender = ["ip", "netns", "exec", swarm.host(4), sys.executable, "-c", _FORGE]
    subprocess.run([*sender, swarm.ip(1), vni, _FORGED_MAC, swarm.ip(2)], check=True)
    return _FORGED_MAC in swarm.lab.run(swarm.host(1), ["bridge", "fdb", "show", "br", f"swb{vni}"])


def await_enforcement(swarm: RealSwarm, family: str = "ip") -> None:
    """Wait until no host has a peer left with which it may exchange plain frames."""
    command = ["nft", "list", "set", family, "swarmd_pairs", "plain"]
    swarm.eventually(
        "all pairs have switched",
        lambda: not any("elements" in swarm.lab.run(swarm.host(n), command) for n in swarm.numbers),
    )


@contextmanager
def tapped(swarm: RealSwarm, *numbers: int, port: int = 51820) -> Iterator[Counter[str]]:
    """Count the packets on these hosts' cards: readable, vxlan, tunnel and fragments.

    The counts are there once the block has ended.  `port` is the tunnel's.
    """
    program = [sys.executable, "-c", _TAP, SECRET, str(port), swarm.ip(4)]
    pipe = subprocess.PIPE
    taps = [
        subprocess.Popen(
            ["ip", "netns", "exec", swarm.host(number), *program],
            stdin=pipe,
            stdout=pipe,
            text=True,
        )
        for number in numbers
    ]
    counts = Counter[str]()
    try:
        assert [tap.stdout.readline() for tap in taps] == ["listening\n"] * len(taps)
        yield counts
    finally:
        for tap in taps:
            counts.update(json.loads(tap.communicate(timeout=stretch(30))[0]))
