"""The relay of the floating address, in a network namespace of its own."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.real

#: The host relays to itself, as two hosts do to each other when their drains overlap.
_SCRIPT = """
import asyncio, socket, subprocess
from swarmd.keepalived.connections import start_relay
from swarmd.linux.kernel import LinuxKernel
from swarmd.ports.vrrp import VrrpConfig

subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
config = VrrpConfig(address="127.0.0.2", interface="lo", source="127.0.0.1", peers=())
listener = socket.create_server((config.address, 80))
client = socket.create_connection((config.address, 80))
server, _ = listener.accept()
server.settimeout(5)
asyncio.run(start_relay(LinuxKernel(), config, config.source))
client.send(b"request")
assert server.recv(99) == b"request"
"""


def test_a_packet_does_not_circle_between_relays_for_ever():
    argv = ["unshare", "--net", sys.executable, "-c", _SCRIPT]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")
