"""Relays for IPv6 clients follow one another in a network namespace of their own."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.real

_SCRIPT = """
import socket, subprocess, sys, time
from swarmd.ingress import relay, six
from swarmd.ingress.marks import RELAY_ENTRY, RELAY_PORT, relay_address

def start():
    code = "from swarmd.ingress import relay; relay._SWEEP_INTERVAL_S = 0.1; relay.start()"
    return subprocess.run([sys.executable, "-c", code], stderr=subprocess.DEVNULL).returncode == 0

def until(holds):
    for _ in range(100):
        if holds():
            return
        time.sleep(0.1)
    sys.exit(f"never: {holds}")

subprocess.run(f"ip link set lo up; ip {six.WAY}", shell=True, check=True)
server, client = (socket.socket(one, socket.SOCK_DGRAM) for one in (socket.AF_INET, socket.AF_INET6))
for one in (server, client):
    one.settimeout(20)
server.bind((RELAY_ENTRY, 8080))
assert start()
client.sendto(b"question", (relay_address(8080), RELAY_PORT))
_, asker = server.recvfrom(99)
assert start()
time.sleep(0.5)  # the first relay must keep its port through several sweeps
server.sendto(b"late answer", asker)
assert client.recv(99) == b"late answer"
relay.end()
until(lambda: not relay._is_any_relay_listening())
until(start)
"""


def test_a_replaced_relay_forwards_late_answers_and_frees_its_port_when_its_successor_ends():
    # The relays end with the first process of the pid namespace.
    argv = ["unshare", "--net", "--pid", "--fork", "--kill-child", sys.executable, "-c", _SCRIPT]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")
