"""The relay of the floating address, between bare network namespaces."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.real

#: Hosts 1 to 3 and the client 9 share a bridge.  Their firewalls let out only answers.
_NETWORK = """
import asyncio, ctypes, socket, subprocess, threading
from swarmd.keepalived.connections import read_arp_settings, retain, start_relay
from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.ports.vrrp import VrrpConfig

ADDRESS, CLIENT = "198.51.100.100", 9
CONFIG = VrrpConfig(address=ADDRESS, interface="eth0", source="", peers=())
FIREWALL = "type filter hook output priority 0; policy drop; tcp sport 80 accept;"

def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)

def enter(host):
    with open(f"/run/netns/{host}") as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0

def connect(holder):
    enter(holder)
    with socket.create_server((ADDRESS, 80), reuse_port=True) as listener:
        enter(CLIENT)
        client = socket.create_connection((ADDRESS, 80))
        return client, listener.accept()[0]

def hand_over(old, new):
    enter(new)
    asyncio.run(start_relay(LinuxKernel(), CONFIG, f"198.51.100.{old}"))
    enter(old)
    asyncio.run(retain(LinuxKernel(), CONFIG, read_arp_settings("eth0")))
    shell(f"ip address del {ADDRESS}/32 dev eth0; ip -n {new} address add {ADDRESS} dev eth0")
    shell(f"ip -n {CLIENT} neighbour flush all")

socket.setdefaulttimeout(10)
switch = open("/proc/self/ns/net")  # or it ends when this process leaves it
shell("mount -t tmpfs none /run; ip link add switch up type bridge")
for host in (1, 2, 3, CLIENT):
    shell(f"ip netns add {host}; ip link add to{host} up master switch type veth peer eth0 netns {host}")
    shell(f"ip -n {host} address add 198.51.100.{host}/24 dev eth0")
    shell(f"ip -n {host} link set eth0 up; ip -n {host} link set lo up")
    if host != CLIENT:
        shell(f"ip netns exec {host} nft 'table ip wall {{ chain out {{ {FIREWALL} }}; }}'")
shell(f"ip -n 1 address add {ADDRESS} dev eth0")
"""

_TWO_MOVES = """
connections = [connect(1)]
for old, new in ((1, 2), (2, 3)):
    hand_over(old, new)
    connections.append(connect(new))
upload = bytes(range(256)) * 4096
for client, server in connections:
    threading.Thread(target=client.sendall, args=(upload,)).start()
    assert server.makefile("rb").read(len(upload)) == upload
    server.send(b"answer")
    assert client.recv(99) == b"answer"
"""

#: Neither relay has seen the connection's SYN.  An odd TTL runs out on the first host.
_CIRCLE = """
client, server = connect(1)
hand_over(1, 2)
hand_over(2, 1)
client.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 63)
client.send(b"request")
assert server.recv(99) == b"request"
"""


def run(script):
    argv = ["unshare", "--net", "--mount", sys.executable, "-c", _NETWORK + script]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stderr


def test_connections_survive_overlapping_moves_and_a_firewall_that_denies_outgoing_traffic():
    assert run(_TWO_MOVES) == (0, "")


def test_a_packet_does_not_circle_between_relays_for_ever():
    assert run(_CIRCLE) == (0, "")
